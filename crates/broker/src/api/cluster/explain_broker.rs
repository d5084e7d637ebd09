//! ExplainBroker, an API of Ottla's own: returns the errors, writers and history that this broker remembers, its budgets, closed topics, its bucket,
//! what is wrong with its storage and its links, and its usage of zones and buckets.

mod availability;
mod disks;
mod history;
mod usage;

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use ottla_broker_clients::admission::response_budget::ResponseBudget;
use ottla_broker_clients::clock::now_ms;
use ottla_broker_clients::metrics::budgets::BudgetView;
use ottla_broker_clients::observations::recent::{Sender, cut};
use ottla_broker_clients::security::authorization::Access;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_node::config::effective;
use ottla_broker_records::api::request::RawRequest;
use ottla_broker_records::api::state::State;
use ottla_broker_replicas::partitions::tiering::NO_BUCKET;
use ottla_broker_replicas::partitions::{Partitions, repair};
use ottla_cluster::acl::{Operation, ResourceType};
use ottla_cluster::image::MetadataImage;
use ottla_process::metrics::signed;
use ottla_protocol::field_values::broker_problem;
use ottla_protocol::generated::explain_broker::{
    ClosedTopic, ExplainBrokerRequest, ExplainBrokerResponse, ExplainedBudget, ExplainedError,
    ExplainedProblem, ExplainedWarning, ExplainedWriter, WantedErrors,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::text::{counted, span};
use ottla_protocol::wire::{Str, Writer};
use ottla_transport::server::Reply;
use ottla_transport::tls;

use crate::api::guard::{Guarded, Verdict, code, text};
use crate::api::respond::Respond as _;

/// A shorter fault of the relay is no warning.
const RELAY_FAULT_WARNING_MS: u64 = 60_000;

/// What the caller may see. It is applied before the conditions and limits, which would otherwise tell of the rest.
struct View {
    access: Option<Arc<Access>>,
    /// The caller's principal, if it may not describe the cluster.
    own_only: Option<String>,
}

impl View {
    fn sees(&self, sender: &Sender<Box<str>>) -> bool {
        self.own_only.as_ref().is_none_or(|user| sender.is(user))
    }

    fn sees_topic(&self, name: &str) -> bool {
        self.may_describe(ResourceType::Topic, name)
    }

    fn may_describe(&self, kind: ResourceType, name: &str) -> bool {
        self.access.as_ref().is_none_or(|access| access.sees(Operation::Describe, kind, Some(name)))
    }
}

pub(crate) fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let (state, image, version) = (raw.state, raw.state.image(), raw.call.version);
    let access = state.authorization.access(raw.connection, raw.call.key, raw.call.rights, || image.clone());
    let restricted = access.as_ref().filter(|access| !access.sees_cluster(Operation::Describe));
    let view = View { own_only: restricted.map(|access| access.principal().to_string()), access };
    raw.respond(|_, request| {
        let response = handle(state, &image, &view, &request, version);
        let response = if request.check_remote_storage {
            with_bucket_problem(&state.partitions, response)
        } else {
            HandlerResponse::Now(response)
        };
        if !request.check_metadata {
            return response;
        }
        let controller = state.controller.clone();
        HandlerResponse::Later(Box::pin(async move {
            let metadata_unconfirmed = !controller.confirm_metadata().await;
            ExplainBrokerResponse { metadata_unconfirmed, ..response.ready().await }
        }))
    })
}

fn with_bucket_problem(
    partitions: &Arc<Partitions>,
    mut response: ExplainBrokerResponse,
) -> HandlerResponse<ExplainBrokerResponse> {
    let Some(remote) = partitions.remote.clone() else {
        response.remote_storage_problem =
            has_tiered_replicas(partitions).then(|| Str::from_static(NO_BUCKET));
        return HandlerResponse::Now(response);
    };
    HandlerResponse::Later(Box::pin(async move {
        response.remote_storage_problem =
            remote.problem().await.or_else(|| remote.unreadable.problem()).map(Str::from);
        response
    }))
}

fn has_tiered_replicas(partitions: &Partitions) -> bool {
    partitions.topics.tiered.all().iter().any(|topic| topic.partitions().next().is_some())
}

/// What is known without a request to the bucket.
fn problems(partitions: &Partitions, view: &View) -> Vec<ExplainedProblem> {
    let full = partitions
        .logs
        .full()
        .map(|path| format!("the log directory {} is full, and refuses writes", path.display()));
    let mut problems: Vec<_> = full.map(|text| (broker_problem::DISK_FULL, text)).collect();
    problems.extend(partitions.observer.hang().map(|text| (broker_problem::DISK_HANGS, text)));
    problems.extend(
        repair::problem(partitions, |topic| view.sees_topic(topic))
            .map(|text| (broker_problem::DAMAGED_LOG, text)),
    );
    if let Some(remote) = &partitions.remote {
        let conflicting = partitions.metrics.tiering.backlog().conflicting;
        let conflict = (conflicting > 0).then(|| {
            format!("the uploads of {conflicting} have met files of another copy of this cluster, and have stopped: see `ottla tier claim`", conflicting = counted(conflicting, "partition"))
        });
        problems.extend(remote.ownership_problem().or(conflict).map(|text| (broker_problem::BUCKET, text)));
        problems.extend(remote.unreadable.problem().map(|text| (broker_problem::TIERED_RECORDS, text)));
    } else if has_tiered_replicas(partitions) {
        problems.push((broker_problem::BUCKET, NO_BUCKET.to_owned()));
    }
    let clock = partitions.logs.clock.read().problem.filter(|it| it.is_certain());
    problems.extend(clock.map(|it| (broker_problem::CLOCK, it.to_string())));
    let explained = |(kind, text): (_, String)| ExplainedProblem {
        kind: Str::from_static(kind),
        text: text.into(),
        ..Default::default()
    };
    problems.into_iter().map(explained).collect()
}

/// These are separate from the problems, each of which makes `ottla health` of any release fail.
fn warnings(state: &State) -> Vec<ExplainedWarning> {
    let partitions = &state.partitions;
    let keys = state.authentication.unusable_keys().into_iter().chain(tls::unusable_stores()).map(|source| {
        format!("cannot load the keys from {source}: correct this before the next restart; the broker's log has the cause")
    });
    let texts = partitions.logs.online().filter_map(|directory| directory.truncation_warning());
    let clock = partitions.logs.clock.read().problem.filter(|it| !it.is_certain());
    let relay = state.metrics.relay.current_fault().filter(|(_, ms)| *ms >= RELAY_FAULT_WARNING_MS);
    let relay = relay.map(|(fault, ms)| {
        format!("relayed records have been sent directly for {}: {fault}", span(signed(ms)))
    });
    texts
        .map(|text| ("records-set-aside", text))
        .chain(relay.map(|text| ("relay", text)))
        .chain(keys.map(|text| ("unusable-keys", text)))
        .chain(clock.map(|it| (broker_problem::CLOCK, it.to_string())))
        .map(|(kind, text)| ExplainedWarning {
            kind: Str::from_static(kind),
            text: text.into(),
            ..Default::default()
        })
        .collect()
}

fn handle(
    state: &State,
    image: &MetadataImage,
    view: &View,
    request: &ExplainBrokerRequest,
    version: i16,
) -> ExplainBrokerResponse {
    let (memory_ms, own_only) = (state.errors.reach_ms(), view.own_only.is_some());
    let software_version = Str::from_static(if own_only { "" } else { env!("CARGO_PKG_VERSION") });
    let mut response = ExplainBrokerResponse { memory_ms, own_only, software_version, ..Default::default() };
    let bucket = state.config.tiering.place().filter(|_| !own_only);
    response.remote_storage = bucket.map(|place| place.to_string().into());
    let mut budget = ResponseBudget::new(&state.config);
    if let Some(wanted) = &request.errors {
        let (found, has_lost) = errors(state, view, wanted);
        let (count, most) = (found.len(), usize::try_from(wanted.count_max).ok().filter(|most| *most > 0));
        let found = found.into_iter().take(most.unwrap_or(count));
        response.errors = fitting(&mut budget, found, |it, writer| it.write(writer, version));
        response.incomplete |= has_lost || response.errors.len() < count;
    }
    if !request.written_topics.is_empty() {
        let (found, has_lost) = writers(state, image, view, &request.written_topics);
        let count = found.len();
        response.writers = fitting(&mut budget, found, |it, writer| it.write(writer, version));
        response.incomplete |= has_lost || response.writers.len() < count;
    }
    if let Some(wanted) = request.history.as_ref().filter(|_| state.tallies().is_on()) {
        response.history = Some(history::explain(state, image, view, wanted, (&mut budget, version)));
    }
    if request.include_budgets {
        response.budgets = state.metrics.budgets.list().into_iter().map(explained_budget).collect();
    }
    if request.include_problems {
        response.problems = problems(&state.partitions, view);
        response.warnings = warnings(state);
        response.disks = disks::explain(&state.partitions, image, &request.written_topics);
        response.availability = Some(availability::explain(state, image, view, &request.written_topics));
    }
    if request.include_usage {
        response.usage = Some(usage::explain(state, image, view, (&mut budget, version)));
    }
    if (request.include_problems || request.include_usage)
        && let Some((fault, duration_ms)) = state.metrics.relay.current_fault()
    {
        (response.relay_fault, response.relay_fault_ms) = (Some(fault.into()), signed(duration_ms));
    }
    if request.include_closed_topics {
        let closed = image.topics().filter(|topic| topic.is_closed() && view.sees_topic(&topic.name));
        let closed = closed.map(|topic| ClosedTopic {
            name: (&*topic.name).into(),
            origin: topic
                .copy
                .as_ref()
                .filter(|_| !own_only)
                .map(|copy| Str::from(&copy.origin))
                .unwrap_or_default(),
            round_time_ms: topic.current_round().and_then(|round| round.time_ms).unwrap_or(-1),
            may_lack_tombstones: topic.current_round().is_some_and(|round| round.may_lack_tombstones),
            sealed: topic.is_sealed(),
            has_pending_groups: match &request.pending_group_id {
                Some(id) => topic.copy_awaited_by(id).is_some() && view.may_describe(ResourceType::Group, id),
                None => topic.copy.as_ref().is_some_and(|copy| !copy.pending_groups.is_empty()),
            },
            ..Default::default()
        });
        response.closed_topics = closed.collect();
        let mut problems = image.copy_problems(now_ms());
        problems.retain(|it| {
            (it.is_of_cluster() || view.sees_topic(&it.topic)) && (it.group.is_none() || !own_only)
        });
        response.copy_problems = problems.iter().map(Into::into).collect();
    }
    response
}

/// The most recent first, and whether some were lost.
fn errors(state: &State, view: &View, wanted: &WantedErrors) -> (Vec<ExplainedError>, bool) {
    let topics: HashSet<&str> = wanted.topics.iter().map(|topic| cut(topic)).collect();
    let is =
        |wanted: &Option<Str>, name: &str| wanted.as_ref().is_none_or(|it| it.is_empty() || cut(it) == name);
    let is_named = |wanted: &Option<Str>, name: &str| {
        wanted.as_ref().is_none_or(|it| it.is_empty() || it.eq_ignore_ascii_case(name))
    };
    let is_user = |user: &str| {
        let mut spellings = [user, user.strip_prefix("User:").unwrap_or(user)].into_iter();
        spellings.any(|user| is(&wanted.principal, cut(user)))
    };
    let age_ms = if wanted.age_ms_max < 0 { i64::MAX } else { wanted.age_ms_max };
    let (mut found, has_lost) = state.errors.find(age_ms, |entry| {
        let (sender, error) = (&entry.sender, &entry.value);
        let is_hidden = view.own_only.is_some() && error.is_topic_looked_up && !view.sees_topic(&error.topic);
        let (topic, api) = (if is_hidden { "" } else { &error.topic }, error.api.map_or("", ApiKey::name));
        let is_wanted = view.sees(sender)
            && is(&wanted.client_id, &sender.client_id)
            && is_user(sender.user.as_deref().unwrap_or_default())
            && is_named(&wanted.api, api)
            && (topics.is_empty() || topics.contains(topic))
            && is(&wanted.group_id, &error.group_id)
            && is(&wanted.transactional_id, &error.transactional_id)
            && is_named(&wanted.error, error.name);
        is_wanted.then(|| ExplainedError {
            client_id: (*sender.client_id).into(),
            principal: sender.user.as_deref().map(Str::from),
            host: sender.host.to_string().into(),
            api: Str::from_static(api),
            topic: topic.into(),
            group_id: (*error.group_id).into(),
            transactional_id: (*error.transactional_id).into(),
            partition_index: error.partition.unwrap_or(-1),
            error: Str::from_static(error.name),
            error_code: error.code().map_or(0, ErrorCode::code),
            reason: (&error.reason).into(),
            count: error.count.try_into().unwrap_or(i64::MAX),
            first_timestamp_ms: error.first_ms,
            last_timestamp_ms: error.last_ms,
            ..Default::default()
        })
    });
    found.sort_by_key(|error| Reverse(error.last_timestamp_ms));
    (found, has_lost)
}

/// The most recent first, and whether some were lost.
fn writers(
    state: &State,
    image: &MetadataImage,
    view: &View,
    topics: &[Str],
) -> (Vec<ExplainedWriter>, bool) {
    let names: HashMap<_, _> =
        topics.iter().filter_map(|name| Some((image.topic_by_name(name)?.id, name))).collect();
    let (mut found, has_lost) = state.writers.find(|entry| {
        let (sender, writer) = (&entry.sender, &entry.value);
        let topic = *names.get(&writer.topic_id).filter(|_| view.sees(sender))?;
        Some(ExplainedWriter {
            topic: topic.clone(),
            client_id: (*sender.client_id).into(),
            principal: sender.user.as_deref().unwrap_or_default().into(),
            host: sender.host.to_string().into(),
            transactional_id: (*writer.transactional_id).into(),
            first_timestamp_ms: writer.first_ms,
            last_timestamp_ms: entry.noted_ms,
            ..Default::default()
        })
    });
    // These have entries of their own, since their broker may be only the entry.
    let is_relayed = |topic: &&Str| effective::topic(&state.config, image, topic).is_relayed;
    let limited = state.metrics.zones.pipelines.limited(|entry| {
        let sender = &entry.sender;
        Some(ExplainedWriter {
            topic: names.get(&entry.value).copied().filter(|_| view.sees(sender)).filter(is_relayed)?.clone(),
            client_id: (*sender.client_id).into(),
            principal: sender.user.as_deref().unwrap_or_default().into(),
            host: sender.host.to_string().into(),
            first_timestamp_ms: entry.noted_ms,
            last_timestamp_ms: entry.noted_ms,
            waits_for_relay: true,
            ..Default::default()
        })
    });
    found.extend(limited);
    found.sort_by_key(|writer| Reverse(writer.last_timestamp_ms));
    (found, has_lost)
}

fn explained_budget(BudgetView { kind, level }: BudgetView) -> ExplainedBudget {
    ExplainedBudget {
        name: Str::from_static(kind.name),
        setting: Str::from_static(kind.setting.unwrap_or_default()),
        used: level.used.try_into().unwrap_or(i64::MAX),
        limit: level.limit.try_into().unwrap_or(i64::MAX),
        fullness: level.fullness,
        refuses: kind.refuses,
        ..Default::default()
    }
}

fn fitting<T>(
    budget: &mut ResponseBudget,
    all: impl IntoIterator<Item = T>,
    write: impl Fn(&T, &mut Writer),
) -> Vec<T> {
    all.into_iter().map_while(|one| budget.fit(|| one, &write).ok()).collect()
}

impl Guarded for ExplainBrokerRequest {
    type Response = ExplainBrokerResponse;

    fn guard(&mut self, access: &Arc<Access>, _version: i16) -> Verdict<ExplainBrokerResponse> {
        let is_about_cluster =
            self.include_budgets || self.include_problems || self.include_usage || self.check_remote_storage;
        let kind = if is_about_cluster && !access.may_cluster() {
            ResourceType::Cluster
        } else if !self.written_topics.iter().all(|topic| access.may(ResourceType::Topic, topic)) {
            ResourceType::Topic
        } else {
            return Verdict::Allowed;
        };
        Verdict::Refused(ExplainBrokerResponse {
            error_code: code(kind),
            error_message: text(kind),
            ..Default::default()
        })
    }
}
