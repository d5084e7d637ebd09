//! The frames do not depend on how a stream is cut into reads, and all memory is released.

use super::frame_reader::{FrameError, FrameReader};
use super::memory::{ConnectionClass, MemoryBudgets};
use super::{ClientKey, ConnectionInfo, ServerStats};
use crate::pool::BufferPool;
use bytes::Bytes;
use proptest::prelude::*;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, ReadBuf};

/// A stream that returns one of its pieces per read, and is pending in between.
struct Pieces {
    pieces: VecDeque<Vec<u8>>,
    pause: bool,
    reads: usize,
}

impl AsyncRead for Pieces {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.pause = !self.pause;
        if self.pause {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.reads += 1;
        if let Some(mut piece) = self.pieces.pop_front() {
            let rest = piece.split_off(piece.len().min(buffer.remaining()));
            buffer.put_slice(&piece);
            if !rest.is_empty() {
                self.pieces.push_front(rest);
            }
        }
        Poll::Ready(Ok(()))
    }
}

fn reader(stats: &Arc<ServerStats>, bytes_max: usize) -> FrameReader {
    reader_of(&MemoryBudgets::new(BufferPool::new(1 << 20), stats, None), bytes_max)
}

fn reader_of(memories: &MemoryBudgets, bytes_max: usize) -> FrameReader {
    let address = SocketAddr::from(([10, 0, 0, 1], 1));
    let client = Arc::new(ConnectionInfo::new(1, address, address, "TEST".into()));
    let memory = memories.of(ConnectionClass::Clients).clone();
    FrameReader::new(client, memory, memories.unauthenticated.clone(), bytes_max)
}

/// All frames, how the stream ended, and how many reads that took.
fn read_all(pieces: Vec<Vec<u8>>, bytes_max: usize) -> (Vec<Bytes>, Result<(), FrameError>, usize) {
    let stats = Arc::new(ServerStats::default());
    let mut reader = reader(&stats, bytes_max);
    let mut stream = Pieces { pieces: pieces.into(), pause: false, reads: 0 };
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let mut frames: Vec<Bytes> = Vec::new();
    let end = loop {
        match runtime.block_on(poll_fn(|context| reader.poll_frame(context, &mut stream))) {
            Ok(Some(frame)) => frames.push(frame),
            Ok(None) => break Ok(()),
            Err(error) => break Err(error),
        }
    };
    drop(reader);
    let held: usize = frames.iter().map(Bytes::len).sum();
    assert_eq!(stats.request_bytes_now(), held as u64, "charged is what the frames hold");
    let copies = frames.iter().map(|frame| Bytes::copy_from_slice(frame)).collect();
    drop(frames);
    assert_eq!(stats.request_bytes_now(), 0);
    (copies, end, stream.reads)
}

fn encoded(frames: &[Vec<u8>]) -> Vec<u8> {
    let prefixed = |frame: &Vec<u8>| [&(frame.len() as u32).to_be_bytes()[..], frame].concat();
    frames.iter().flat_map(prefixed).collect()
}

fn frames() -> impl Strategy<Value = Vec<Vec<u8>>> {
    let size =
        prop_oneof![0..40_usize, 8_100..8_300_usize, 0..100_000_usize, Just(1_100_000), Just(2_300_000)];
    let frame = (size, any::<u8>()).prop_map(|(size, seed)| (0..size).map(|i| (i as u8) ^ seed).collect());
    proptest::collection::vec(frame, 0..8)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn any_cut_gives_the_same_frames(frames in frames(), cuts in proptest::collection::vec(1..20_000_usize, 1..20), end in 0..3_usize) {
        let mut stream = encoded(&frames);
        // Perhaps the stream ends in the middle of one more frame.
        stream.extend(&[0, 1, 0, 0, 9][..[0, 2, 5][end]]);
        let mut pieces = Vec::new();
        let mut rest = &stream[..];
        for cut in cuts.iter().cycle() {
            let (piece, behind) = rest.split_at((*cut).min(rest.len()));
            if piece.is_empty() {
                break;
            }
            pieces.push(piece.to_vec());
            rest = behind;
        }
        let (read, ended, _reads) = read_all(pieces, 3_000_000);
        prop_assert!(read == frames);
        prop_assert_eq!(matches!(ended, Err(FrameError::Truncated)), end > 0);
        prop_assert_eq!(ended.is_ok(), end == 0);
    }

    #[test]
    fn whatever_comes_at_once_behind_a_large_frame_is_cut_right(
        large in 8_189..70_000_usize,
        sizes in proptest::collection::vec(prop_oneof![0..200_usize, 0..12_000_usize], 1..100),
    ) {
        let frame = |size: &usize| vec![*size as u8; *size];
        let (first, burst) = (frame(&large), sizes.iter().map(frame).collect::<Vec<_>>());
        let once = [&[first.clone()][..], &burst].concat();
        let pieces = [encoded(&[first]), encoded(&burst)];
        let (read, ended, _reads) = read_all([&pieces[..], &pieces].concat(), 3_000_000);
        prop_assert!(read == [&once[..], &once].concat());
        prop_assert!(ended.is_ok());
    }
}

#[test]
fn a_large_frame_in_a_row_of_such_costs_little_more_than_one_read() {
    let (read, _end, reads) = read_all(vec![encoded(&vec![vec![1; 131_072]; 50])], usize::MAX);
    assert_eq!(read.len(), 50);
    // The first is found by the look-ahead, and one read finds the end.
    assert_eq!(reads, 52);
}

#[test]
fn a_frame_as_large_as_the_last_costs_one_read_also_when_it_comes_alone() {
    let (read, _end, reads) = read_all(vec![encoded(&[vec![1; 16_384]]); 50], usize::MAX);
    assert_eq!(read.len(), 50);
    // The first is found by the look-ahead, and one read finds the end.
    assert_eq!(reads, 52);
}

#[test]
fn many_small_frames_may_come_at_once_behind_a_large_one() {
    let pieces = vec![encoded(&[vec![1; 16_384]]), encoded(&vec![vec![1; 100]; 100])];
    let (read, end, _reads) = read_all(pieces, usize::MAX);
    assert_eq!(read.len(), 101);
    assert!(end.is_ok());
}

/// The single frame of a stream that always has data, and how many turns it took.
fn read_one(reader: &mut FrameReader, mut stream: &[u8]) -> (Bytes, usize) {
    let mut context = Context::from_waker(Waker::noop());
    let mut turns = 1;
    loop {
        match reader.poll_frame(&mut context, &mut stream) {
            Poll::Pending => turns += 1,
            Poll::Ready(read) => return (read.expect("a frame").expect("a frame"), turns),
        }
    }
}

#[test]
fn others_have_their_turn_while_a_large_frame_comes_without_a_pause() {
    const BYTES: usize = 10 << 20;
    let mut reader = reader(&Arc::default(), usize::MAX);
    let (frame, turns) = read_one(&mut reader, &encoded(&[vec![1; BYTES]]));
    assert_eq!(frame.len(), BYTES);
    // Three turns read, each into a larger buffer than the last, and five only move what was in that one.
    assert_eq!(turns, 8);
}

#[test]
fn where_much_is_promised_a_frame_gets_room_as_it_comes() {
    let stream = encoded(&[vec![1; 1 << 20]]);
    // Sizes in KiB: of the buffer in which the frame begins, and of all buffers that it had in the end.
    let room = |reserved_by: &[&str]| {
        let memories = MemoryBudgets::new(BufferPool::new(1 << 30), &Arc::default(), None);
        let reserve = |client: &&str| {
            memories
                .of(ConnectionClass::Clients)
                .share_of(ClientKey::from_text(None, client))
                .reserve(32 << 20)
        };
        let _reservations: Vec<_> = reserved_by.iter().map(reserve).collect();
        let mut reader = reader_of(&memories, usize::MAX);
        let mut context = Context::from_waker(Waker::noop());
        let end = reader.poll_frame(&mut context, &mut &stream[..100]);
        assert!(matches!(end, Poll::Ready(Err(FrameError::Truncated))), "{end:?}");
        drop(reader);
        // Its buffer is in the pool now.
        let at_once = memories.pool.held_bytes();
        let (frame, _turns) = read_one(&mut reader_of(&memories, usize::MAX), &stream);
        assert!(frame == stream[4..]);
        drop(frame);
        [at_once, memories.pool.held_bytes()].map(|bytes| bytes >> 10)
    };
    assert_eq!(room(&["10.0.0.2"]), [1280, 1280], "what another has promised is no fault of this client's");
    assert_eq!(room(&["10.0.0.1"]), [8, 8 + 32 + 128 + 512 + 1280]);
    let all = ["10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5"];
    assert_eq!(room(&all), [8, 8 + 16 + 32 + 64 + 128 + 256 + 512 + 1280]);
}

#[test]
fn small_frames_are_read_many_at_a_time() {
    let (read, _end, reads) = read_all(vec![encoded(&vec![vec![1; 100]; 780])], usize::MAX);
    assert_eq!(read.len(), 780);
    assert!(reads <= 12, "{reads} reads of 8 KiB for 81 KB");
}

#[test]
fn tls_is_no_frame_where_one_may_be_as_long() {
    let (_read, end, _reads) = read_all(vec![b"\x16\x03\x01\x02\x00\x01\x00".to_vec()], usize::MAX);
    assert!(matches!(end, Err(FrameError::Foreign(_))), "{end:?}");
}

#[test]
fn a_length_is_refused_before_anything_is_allocated() {
    for (prefix, text) in [
        (-5_i32, "frame length -5 is negative"),
        (1001, "frame of 1001 bytes exceeds socket.request.max.bytes = 1000"),
    ] {
        let (read, end, _reads) = read_all(vec![prefix.to_be_bytes().to_vec()], 1000);
        assert!(read.is_empty());
        assert_eq!(end.unwrap_err().to_string(), text);
    }
}
