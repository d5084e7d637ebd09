//! The corpora of the fuzz targets, replayed.

#[path = "../../../../../fuzz/bodies/frame_decoder.rs"]
mod frame_decoder;
#[path = "../../../../../fuzz/bodies/message_decoder.rs"]
mod message_decoder;
#[path = "../../../../../fuzz/bodies/request_decoder.rs"]
mod request_decoder;

use std::collections::BTreeSet;

use ottla_protocol::generated::ApiKey;

use crate::replay::replay;

#[test]
fn frame_decoder() {
    replay("frame_decoder", 10, frame_decoder::frame_decoder);
}

#[test]
fn message_decoder() {
    replay("message_decoder", 50, message_decoder::message_decoder);
}

/// Mutations hardly ever make a whole request of an API that the corpus does not have.
#[test]
fn request_decoder() {
    let inputs = replay("request_decoder", 50, request_decoder::request_decoder);
    let whole: BTreeSet<(ApiKey, i16)> =
        inputs.iter().filter_map(|frame| request_decoder::whole_request(frame)).collect();
    for api in ApiKey::ALL {
        // Coordinators answer some that brokers do not.
        let (first, last) = api.served_versions().unwrap_or(api.defined_versions());
        for version in [first, last] {
            assert!(whole.contains(&(*api, version)), "the corpus has no {} {version}", api.name());
        }
    }
}
