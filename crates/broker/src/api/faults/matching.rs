//! Finds the rules that a request matches.

use std::sync::Arc;

use bytes::Bytes;
use ottla_broker_clients::observations::recent::is_id_of_broker;
use ottla_broker_records::api::dispatch::key_and_version;
use ottla_broker_records::api::metering::is_from_broker;
use ottla_broker_records::api::records::fetch_sessions::TopicRef;
use ottla_broker_records::api::request::decode;
use ottla_broker_records::api::state::State;
use ottla_broker_records::limits::DECODED_BYTES_MAX;
use ottla_broker_services::faults::rule::{Action, Rule};
use ottla_protocol::error_response::{Named, Request};
use ottla_protocol::generated::fetch::FetchRequest;
use ottla_protocol::generated::share_fetch::ShareFetchRequest;
use ottla_protocol::generated::{ApiKey, RequestHeader};
use ottla_protocol::wire::{Reader, Str};
use ottla_transport::server::ConnectionInfo;

/// The client id of whoever manages faults (`Fault::CLIENT_ID` in the client crate).
const MANAGING_CLIENT_ID: &str = "ottla-faults";
/// What that client sends before it gets to ManageFaults. Brokers send these before a login has shown who they are.
const CONNECTING: [ApiKey; 4] =
    [ApiKey::ApiVersions, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate, ApiKey::Metadata];

/// A client's request that some rules match.
pub(crate) struct Matched {
    pub(super) rule_ids: Vec<i64>,
    pub(super) api: ApiKey,
    pub(super) header: RequestHeader,
    pub(super) frame: Bytes,
    /// Where the header ends in the frame.
    pub(super) body_at: usize,
    /// Its topics are all there by name, also those of its session.
    pub(super) named: Named,
    /// Whether it is a Fetch that continues a session.
    pub(super) is_incremental: bool,
}

impl Matched {
    /// `None` also for a request that is refused anyway, since it is invalid or comes before the login.
    pub(crate) fn find(state: &State, connection: &Arc<ConnectionInfo>, frame: &Bytes) -> Option<Self> {
        let (api, version) = key_and_version(frame).ok()?;
        let (oldest, newest) = api.served_versions()?;
        if !(oldest..=newest).contains(&version) || state.authentication.is_bare(connection) {
            return None;
        }
        let mut reader = reader(frame.clone());
        let header = RequestHeader::read(&mut reader, api.request_header_version(version));
        reader.check().ok()?;
        let client_id = header.client_id.as_deref().unwrap_or_default();
        let rules = state.faults.candidates(api, client_id);
        if rules.is_empty()
            || CONNECTING.contains(&api) && (client_id == MANAGING_CLIENT_ID || is_id_of_broker(client_id))
            || is_from_broker(state, connection, api, Some(client_id))
            || state.authentication.refusal(connection, api).is_some()
        {
            return None;
        }
        let (frame, body_at) = (frame.clone(), reader.position());
        let request = Request::read(api, version, self::reader(frame.slice(body_at..))).ok()?;
        let (rule_ids, named) = (Vec::new(), request.named());
        let mut matched = Self { rule_ids, api, header, frame, body_at, named, is_incremental: false };
        matched.complete_topics(state);
        let can_act = |rule: &&Rule| !matches!(rule.action, Action::Error(_)) || request.can_fail();
        let rules = rules.iter().filter(|rule| matched.names_all_of(rule)).filter(can_act);
        matched.rule_ids = rules.map(|rule| rule.fields.id).collect();
        (!matched.rule_ids.is_empty()).then_some(matched)
    }

    pub(super) fn version(&self) -> i16 {
        self.header.request_api_version
    }

    pub(super) fn body(&self) -> Reader {
        reader(self.frame.slice(self.body_at..))
    }

    fn complete_topics(&mut self, state: &State) {
        if self.api == ApiKey::Fetch
            && let Ok(fetch) = decode::<FetchRequest>(self.body(), self.version())
            && fetch.session_epoch > 0
        {
            for (topic, index) in state.sessions.partitions_of(fetch.session_id) {
                self.is_incremental = true;
                let mut forgotten =
                    fetch.forgotten_topics_data.iter().filter(|it| it.partitions.contains(&index));
                match topic {
                    TopicRef::Name(name) if !forgotten.any(|it| it.topic == name) => {
                        self.named.topics.push(name)
                    }
                    TopicRef::Id(id) if !forgotten.any(|it| it.topic_id == id) => {
                        self.named.topic_ids.push(id)
                    }
                    TopicRef::Name(_) | TopicRef::Id(_) => {}
                }
            }
        }
        if self.api == ApiKey::ShareFetch
            && let Ok(fetch) = decode::<ShareFetchRequest>(self.body(), self.version())
            && let Some(member) =
                fetch.group_id.zip(fetch.member_id).filter(|_| fetch.share_session_epoch > 0)
        {
            let partitions = state.share_partitions.sessions.partitions_of(&member);
            self.named.topic_ids.extend(partitions.iter().map(|(id, _)| *id));
        }
        let image = state.image();
        let known = self.named.topic_ids.iter().filter_map(|id| image.topic_by_id(id));
        self.named.topics.extend(known.map(|topic| Str::from(&*topic.name)));
        self.named.topics.sort_unstable();
        self.named.topics.dedup();
    }

    fn names_all_of(&self, rule: &Rule) -> bool {
        let has = |names: &[Str], wanted: &Option<Str>| wanted.as_ref().is_none_or(|it| names.contains(it));
        has(&self.named.topics, &rule.fields.topic)
            && has(&self.named.groups, &rule.fields.group)
            && has(&self.named.transactional_ids, &rule.fields.transactional_id)
    }
}

pub(super) fn reader(bytes: Bytes) -> Reader {
    Reader::bounded(bytes, DECODED_BYTES_MAX)
}
