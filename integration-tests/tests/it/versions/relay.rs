//! The requests between brokers for relayed topics, which a broker without such topics or a bucket refuses.

use ottla_protocol::generated::act_for_client::{ActForClientRequest, ActForClientResponse};
use ottla_protocol::generated::load_relay_object::{LoadRelayObjectRequest, LoadRelayObjectResponse};

use super::*;

pub(super) fn relay(fixture: &mut Fixture) {
    fixture.each(
        |_| LoadRelayObjectRequest::default(),
        |version, reply: LoadRelayObjectResponse| {
            assert_eq!(reply.error_code, ErrorCode::KafkaStorageError.code(), "{version}");
        },
    );
    fixture.each(
        |_| ActForClientRequest { address: "127.0.0.1:1".into(), ..Default::default() },
        |version, reply: ActForClientResponse| {
            assert_eq!(reply.error_code, ErrorCode::InvalidRequest.code(), "{version}");
        },
    );
}
