//! Reads the recorded sessions of five clients with Kafka 4.3.

use bytes::Bytes;
use ottla_protocol::generated::{ApiKey, RequestHeader, ResponseHeader};
use ottla_protocol::wire::{Message, Reader};
use std::collections::HashMap;

/// Each client's name and frames.
pub static RECORDINGS: [(&str, &[u8]); 5] = [
    ("aiokafka", include_bytes!("../../fixtures/sessions/aiokafka.frames")),
    ("java-client", include_bytes!("../../fixtures/sessions/java-client.frames")),
    ("kafka-python", include_bytes!("../../fixtures/sessions/kafka-python.frames")),
    ("kcat", include_bytes!("../../fixtures/sessions/kcat.frames")),
    ("librdkafka", include_bytes!("../../fixtures/sessions/librdkafka.frames")),
];

/// One frame of a recording: connection u16, direction u8, length u32, bytes.
struct Recorded {
    connection: u16,
    is_response: bool,
    frame: Bytes,
}

fn recorded(mut bytes: Bytes) -> Vec<Recorded> {
    let mut out = Vec::new();
    while !bytes.is_empty() {
        let head = bytes.split_to(7);
        let connection = u16::from_be_bytes([head[0], head[1]]);
        let length = u32::from_be_bytes([head[3], head[4], head[5], head[6]]);
        out.push(Recorded { connection, is_response: head[2] == 1, frame: bytes.split_to(length as usize) });
    }
    out
}

/// Decodes a header from the start of a frame; gives it and how long it was.
fn header<T: Message>(frame: &Bytes, version: i16) -> (T, usize) {
    let mut r = Reader::new(frame.clone());
    let header = T::read(&mut r, version);
    r.check().unwrap();
    let size = r.position();
    assert_eq!(header.encode(version).unwrap(), frame.slice(..size), "the header");
    (header, size)
}

/// A request without its header, and the response if one was recorded.
pub struct Exchange {
    pub api: ApiKey,
    pub version: i16,
    pub request: Bytes,
    pub response: Option<Bytes>,
}

/// The exchanges of one recording, in the order of the requests.
pub fn exchanges(name: &str) -> Vec<Exchange> {
    let (_, frames) = RECORDINGS.iter().find(|(client, _)| *client == name).unwrap();
    let mut open: HashMap<(u16, i32), usize> = HashMap::new();
    let mut out: Vec<Exchange> = Vec::new();
    for Recorded { connection, is_response, frame } in recorded(Bytes::from_static(frames)) {
        if is_response {
            let correlation_id = i32::from_be_bytes(*frame.first_chunk().unwrap());
            let exchange = &mut out[open.remove(&(connection, correlation_id)).expect("a request before it")];
            let (_, size) =
                header::<ResponseHeader>(&frame, exchange.api.response_header_version(exchange.version));
            exchange.response = Some(frame.slice(size..));
        } else {
            let key = i16::from_be_bytes([frame[0], frame[1]]);
            let version = i16::from_be_bytes([frame[2], frame[3]]);
            let api = ApiKey::from_i16(key).unwrap_or_else(|| panic!("key {key} is not defined"));
            let (header, size) = header::<RequestHeader>(&frame, api.request_header_version(version));
            open.insert((connection, header.correlation_id), out.len());
            out.push(Exchange { api, version, request: frame.slice(size..), response: None });
        }
    }
    out
}
