//! The same requests against an injected error.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use ottla_protocol::error_response::Request;
use ottla_protocol::field_values::fault_operation::CLEAR;
use ottla_protocol::generated::api_versions::ApiVersionsResponse;
use ottla_protocol::generated::manage_faults::FaultRule;
use ottla_protocol::generated::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ottla_protocol::generated::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::wire::{Message, Reader};

use super::{Matrix, THERE, Target, requests, share_groups};
use crate::tests::hardening::faults::{connect, error, manage, started, try_add};
use crate::tests::hardening::support::{NONE, versions_for};

/// No handler answers with it.
const INJECTED: ErrorCode = ErrorCode::DelegationTokenExpired;

/// The APIs for which rules are refused.
const NOT_OF_CLIENTS: [ApiKey; 10] = [
    ApiKey::InitializeShareGroupState,
    ApiKey::ReadShareGroupState,
    ApiKey::WriteShareGroupState,
    ApiKey::DeleteShareGroupState,
    ApiKey::ReadShareGroupStateSummary,
    ApiKey::ReportDurable,
    ApiKey::ReachBroker,
    ApiKey::LoadRelayObject,
    ApiKey::ActForClient,
    ApiKey::ManageFaults,
];

impl Matrix<'_> {
    pub(super) async fn inject<Q: Message, R: Message + Debug>(
        &mut self,
        api: ApiKey,
        request: impl Fn(i16, &Target) -> Q,
    ) {
        let added =
            try_add(&self.broker.client, FaultRule { api: Some(api.name().into()), ..error(INJECTED) }).await;
        assert_eq!(added.error_code != NONE, NOT_OF_CLIENTS.contains(&api), "{}: {added:?}", api.name());
        let (first, last) = api.served_versions().unwrap();
        for version in (first..=last).filter(|_| added.error_code == NONE) {
            let request = request(version, &self.there);
            // Such as Metadata for all topics. Another request has to stand for this version then.
            if !Request::read(api, version, Reader::new(request.encode(version).unwrap())).unwrap().can_fail()
            {
                continue;
            }
            let reply = self.client.call(&request, version).await;
            let reply: R = reply.unwrap_or_else(|error| panic!("{} {version}: {error}", api.name()));
            let mut codes = BTreeSet::new();
            reply.error_codes(&mut |code| codes.extend((code != NONE).then_some(code)));
            assert_eq!(codes, [INJECTED.code()].into(), "{} {version}: {reply:?}", api.name());
            self.tried.insert((api, version));
        }
        manage(&self.broker.client, CLEAR).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_version_of_every_api_of_clients_gets_the_error_of_a_fault() {
    let broker = started().await;
    broker.create(THERE, 1, &[]).await;
    let there = Target { name: THERE.into(), id: broker.topic_id(THERE).await };
    let (client, tried, missed) = (connect(&broker, "app").await, BTreeSet::new(), BTreeMap::new());
    let mut matrix = Matrix { broker: &broker, client, allowed: None, injects: true, there, tried, missed };
    requests::ask_about_clients(&mut matrix).await;
    share_groups::ask(&mut matrix).await;
    requests::ask(&mut matrix).await;
    matrix.inject::<_, ApiVersionsResponse>(ApiKey::ApiVersions, |_, _| versions_for("tests", "1")).await;
    matrix
        .inject::<_, SaslHandshakeResponse>(ApiKey::SaslHandshake, |_, _| SaslHandshakeRequest::default())
        .await;
    matrix
        .inject::<_, SaslAuthenticateResponse>(ApiKey::SaslAuthenticate, |_, _| {
            SaslAuthenticateRequest::default()
        })
        .await;
    let of_clients = ApiKey::ALL.iter().filter(|api| !NOT_OF_CLIENTS.contains(api));
    let served = of_clients.filter_map(|api| Some((*api, api.served_versions()?)));
    let all = served.flat_map(|(api, (first, last))| (first..=last).map(move |version| (api, version)));
    assert_eq!(matrix.tried, all.collect());
    broker.stop().await;
}
