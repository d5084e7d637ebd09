//! Assigns producer ids from a block that the controller has allocated to this broker, and requests the next block when it is used up.

use std::ops::Range;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::ProducerId;
use tokio::sync::Mutex;

use crate::limits::IMPLICIT_LEADER_WAIT_MAX;
use crate::membership::controller_client::ControllerClient;

/// The block in use.
#[derive(Debug)]
pub struct ProducerIds {
    /// The unused part of the block. Locked while the next block is requested, so that there is only one such request at a time.
    block: Mutex<Range<i64>>,
}

impl Default for ProducerIds {
    fn default() -> Self {
        Self { block: Mutex::new(0..0) }
    }
}

impl ProducerIds {
    /// A producer id that was never assigned before.
    ///
    /// # Errors
    /// The controller's error code, if it allocated no new block.
    pub async fn next(&self, controller: &ControllerClient) -> Result<ProducerId, ErrorCode> {
        // The request for the next block may time out. Those that wait for it must not repeat it one after the other.
        let block = tokio::time::timeout(IMPLICIT_LEADER_WAIT_MAX, self.block.lock()).await;
        let mut block = block.map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
        if block.is_empty() {
            *block = controller.allocate_producer_ids().await?;
        }
        block.next().map(ProducerId).ok_or(ErrorCode::CoordinatorNotAvailable)
    }
}
