//! Splitting a stream into frames.

use bytes::{Bytes, BytesMut};
use ottla_protocol::frame::*;
use tokio_util::codec::{Decoder as _, Encoder as _};

fn stream(bytes: &[u8]) -> BytesMut {
    BytesMut::from(bytes)
}

#[test]
fn frames_come_out_as_they_went_in_however_the_stream_is_cut() {
    let frames = [Bytes::from_static(b"one"), Bytes::new(), Bytes::from_static(b"three")];
    let mut codec = FrameCodec::default();
    let mut sent = BytesMut::new();
    for frame in &frames {
        codec.encode(frame.clone(), &mut sent).unwrap();
    }
    for piece in 1..sent.len() {
        let mut received = BytesMut::new();
        let mut out = Vec::new();
        for chunk in sent.chunks(piece) {
            received.extend_from_slice(chunk);
            while let Some(frame) = codec.decode(&mut received).unwrap() {
                out.push(frame);
            }
        }
        assert_eq!(out, frames);
        assert!(codec.decode_eof(&mut received).unwrap().is_none());
    }
}

#[test]
fn bad_lengths_are_refused() {
    let mut codec = FrameCodec::new(10);
    let negative = codec.decode(&mut stream(&[0xff, 0xff, 0xff, 0xff, 1]));
    assert!(matches!(negative, Err(FrameError::Negative { length: -1 })));
    let large = codec.decode(&mut stream(&[0, 0, 0, 11]));
    assert!(matches!(large, Err(FrameError::TooLarge { length: 11, max_bytes: 10 })));
    assert!(codec.decode(&mut stream(&[0, 0, 0, 10])).unwrap().is_none());
}

#[test]
fn a_length_alone_reserves_little() {
    let mut received = stream(&[0x06, 0, 0, 0]);
    assert!(FrameCodec::default().decode(&mut received).unwrap().is_none());
    assert!(received.capacity() <= 2 * RESERVE_BYTES_MAX);
}

#[test]
fn the_end_inside_a_frame_is_an_error() {
    let ended = FrameCodec::default().decode_eof(&mut stream(&[0, 0, 0, 2, 1]));
    assert!(matches!(ended, Err(FrameError::Io(_))));
}
