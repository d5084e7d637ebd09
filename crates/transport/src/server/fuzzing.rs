//! Access to the frame reader for the fuzz target of that name.

use super::ConnectionInfo;
use super::frame_reader::FrameReader;
use super::memory::{ConnectionClass, MemoryBudgets};
use crate::limits::POOL_BYTES_MIN;
use crate::pool::BufferPool;
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::AsyncRead;

/// The frames of one connection.
#[derive(Debug)]
pub struct Frames(FrameReader);

impl Frames {
    /// The frames of two clients that share a memory budget.
    pub fn of_two_clients(frame_bytes_max: usize, memory_bytes_max: u64) -> [Frames; 2] {
        let pool = BufferPool::new(POOL_BYTES_MIN);
        let memories = MemoryBudgets::new(pool, &Arc::default(), Some(memory_bytes_max));
        [1_u8, 2].map(|number| {
            let address = SocketAddr::from(([10, 0, 0, number], 1));
            let client = Arc::new(ConnectionInfo::new(number.into(), address, address, "FUZZED".into()));
            let memory = memories.of(ConnectionClass::Clients).clone();
            Frames(FrameReader::new(client, memory, memories.unauthenticated.clone(), frame_bytes_max))
        })
    }

    /// The next frame; `None` if the stream ends behind the last one. After an error there are no more.
    pub fn poll_next<S: AsyncRead + Unpin>(
        &mut self,
        context: &mut Context<'_>,
        stream: &mut S,
    ) -> Poll<Result<Option<Bytes>, String>> {
        self.0.poll_frame(context, stream).map_err(|error| error.to_string())
    }
}
