//! What is the same with and without rights: the APIs of a login, which are for everybody, and the versions of Produce that are advertised
//! and served to nobody.

use std::collections::BTreeSet;

use ottla_protocol::generated::api_versions::ApiVersionsResponse;
use ottla_protocol::generated::report_durable::ReportDurableRequest;
use ottla_protocol::generated::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ottla_protocol::generated::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::sasl::PlainCredentials;
use ottla_protocol::wire::Message as _;
use ottla_transport::client::Client;

use super::{NOT_THERE, THERE};
use crate::tests::hardening::support::{NONE, TestBroker, code, versions_for};

/// Every version that ApiVersions names.
pub fn advertised() -> BTreeSet<(ApiKey, i16)> {
    let ranges = ApiKey::ALL.iter().filter_map(|api| Some((*api, api.advertised_versions()?)));
    ranges.flat_map(|(api, (first, last))| (first..=last).map(move |version| (api, version))).collect()
}

/// Asks all of it, and gives what was asked. `client` is the user's, who has logged in.
pub async fn walk(broker: &TestBroker, client: &Client, user: &str) -> BTreeSet<(ApiKey, i16)> {
    let mut tried = BTreeSet::new();
    for (api, version) in advertised() {
        match api {
            ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => {
                let stranger = Client::connect(broker.broker.addresses()[1]).await.unwrap();
                let told = log_in(&stranger, api, version, user).await;
                assert_eq!(told, NONE, "{} {version}", api.name());
            }
            ApiKey::Produce if version < ApiKey::Produce.served_versions().unwrap().0 => {
                for topic in [THERE, NOT_THERE] {
                    let told = produce(client, version, topic).await;
                    assert_eq!(told, code(ErrorCode::UnsupportedVersion), "Produce {version} to {topic}");
                }
            }
            // It has no answer: its test looks into the log.
            ApiKey::ReportDurable => {}
            _ => continue,
        }
        tried.insert((api, version));
    }
    tried
}

/// Has each of these APIs refuse something. `client` has no rights.
pub async fn get_refused(broker: &TestBroker, client: &Client) {
    let report = ReportDurableRequest::default().encode(0).unwrap();
    client.send_one_way(ApiKey::ReportDurable, 0, &report).await.unwrap();
    let _: ApiVersionsResponse = client.call(&versions_for("no name", ""), 3).await.unwrap();
    let stranger = Client::connect(broker.broker.addresses()[1]).await.unwrap();
    let _: SaslHandshakeResponse =
        stranger.call(&SaslHandshakeRequest { mechanism: "GSSAPI".into() }, 1).await.unwrap();
    assert_ne!(log_in(&stranger, ApiKey::SaslAuthenticate, 2, "nobody").await, NONE);
}

/// Goes as far with a login as that API, and gives the code in its answer.
async fn log_in(client: &Client, api: ApiKey, version: i16, user: &str) -> i16 {
    if api == ApiKey::ApiVersions {
        let request = versions_for("tests", "1");
        let reply: ApiVersionsResponse = client.call(&request, version).await.unwrap();
        return reply.error_code;
    }
    let begin = SaslHandshakeRequest { mechanism: "PLAIN".into() };
    let begin_version = if api == ApiKey::SaslHandshake { version } else { 1 };
    let begun: SaslHandshakeResponse = client.call(&begin, begin_version).await.unwrap();
    if api == ApiKey::SaslHandshake {
        return begun.error_code;
    }
    let credentials = PlainCredentials { user: user.to_owned(), password: "x".to_owned() };
    let request = SaslAuthenticateRequest { auth_bytes: credentials.message().into(), ..Default::default() };
    let reply: SaslAuthenticateResponse = client.call(&request, version).await.unwrap();
    reply.error_code
}

/// Sends nothing to the first partition of a topic, by a version that has no type of its own, and gives the code in the answer.
async fn produce(client: &Client, version: i16, topic: &str) -> i16 {
    let length = i16::try_from(topic.len()).unwrap().to_be_bytes();
    let (acks, timeout, one, index, null) = ([0_u8, 1], [0; 4], [0, 0, 0, 1], [0; 4], [255; 4]);
    let body = [&acks[..], &timeout, &one, &length, topic.as_bytes(), &one, &index, &null].concat();
    let reply = client.send(ApiKey::Produce, version, &body).await.unwrap().await.unwrap();
    // Behind the correlation id, the topic's name, two counts and the partition's index.
    let at = 4 + 4 + 2 + topic.len() + 4 + 4;
    i16::from_be_bytes([reply[at], reply[at + 1]])
}
