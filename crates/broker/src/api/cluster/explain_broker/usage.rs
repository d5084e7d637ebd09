//! What a cloud charges for: this broker's traffic by topic and zone, and its requests to buckets.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_broker_clients::admission::response_budget::ResponseBudget;
use ottla_broker_clients::metrics::tiering::Operation;
use ottla_broker_clients::metrics::zones::{Cause, Route, TopicBytes};
use ottla_broker_clients::observations::recent::is_id_of_inspector;
use ottla_broker_records::api::state::State;
use ottla_cluster::image::MetadataImage;
use ottla_process::metrics::signed;
use ottla_protocol::generated::explain_broker::{
    ExplainedTopicUsage, ExplainedUsage, ExplainedZoneBytes, ExplainedZoneClient,
};

use super::{View, fitting};

pub(super) fn explain(
    state: &State,
    image: &MetadataImage,
    view: &View,
    (budget, version): (&mut ResponseBudget, i16),
) -> ExplainedUsage {
    let (zones, relay) = (&state.metrics.zones, &state.metrics.relay);
    let (topics, clients) = (topics(state, view), clients(state, image, view));
    let count = topics.len() + clients.len();
    let topics = fitting(budget, topics, |it, writer| it.write(writer, version));
    let clients = fitting(budget, clients, |it, writer| it.write(writer, version));
    let tiering = |operation| signed(state.metrics.tiering.of(operation).requests.get());
    ExplainedUsage {
        uptime_ms: zones.started().elapsed().as_millis().try_into().unwrap_or(i64::MAX),
        incomplete: zones.is_incomplete()
            || topics.len() + clients.len() < count
            || image.topics().any(|topic| !view.sees_topic(&topic.name)),
        topics,
        clients,
        relay_writes: signed(relay.writes.get()),
        relay_reads: signed(relay.reads.get()),
        relay_lists: signed(relay.lists.get()),
        tiering_writes: tiering(Operation::Write),
        tiering_reads: tiering(Operation::Read),
        tiering_lists: tiering(Operation::List),
        ..Default::default()
    }
}

fn topics(state: &State, view: &View) -> Vec<ExplainedTopicUsage> {
    let mut topics: BTreeMap<Arc<str>, ExplainedTopicUsage> = BTreeMap::new();
    for bytes in state.metrics.zones.topics() {
        topics.insert(bytes.topic.clone(), by_cause(&bytes));
    }
    for traffic in state.partitions.history.totals() {
        let ([_, bytes_in, _, bytes_out], usage) = (traffic.counts, topics.entry(traffic.topic).or_default());
        (usage.bytes_in, usage.bytes_out) = (signed(bytes_in), signed(bytes_out));
    }
    let seen = topics.into_iter().filter(|(name, _)| name.is_empty() || view.sees_topic(name));
    seen.map(|(name, usage)| ExplainedTopicUsage { name: (&*name).into(), ..usage }).collect()
}

fn by_cause(bytes: &TopicBytes) -> ExplainedTopicUsage {
    let causes = Cause::ALL.map(|cause| ExplainedZoneBytes {
        cause: cause as i8,
        crossed_bytes: signed(bytes.get(cause, Route::Crossed)),
        relayed_bytes: signed(bytes.get(cause, Route::Relayed)),
        unknown_bytes: signed(bytes.get(cause, Route::Unknown)),
        local_bytes: signed(bytes.get(cause, Route::Local)),
        ..Default::default()
    });
    ExplainedTopicUsage { causes: causes.into(), ..Default::default() }
}

/// Those with most bytes first.
fn clients(state: &State, image: &MetadataImage, view: &View) -> Vec<ExplainedZoneClient> {
    let mut clients = state.metrics.zones.clients(|entry| {
        let (sender, client) = (&entry.sender, &entry.value);
        if is_id_of_inspector(&sender.client_id) {
            return None;
        }
        let topic = image.topic_by_id(&client.topic_id).filter(|topic| view.sees_topic(&topic.name))?;
        Some(ExplainedZoneClient {
            topic: (&*topic.name).into(),
            client_id: (*sender.client_id).into(),
            principal: sender.user.as_deref().unwrap_or_default().into(),
            host: sender.host.to_string().into(),
            zone: (*client.zone).into(),
            zone_has_broker: client.zone_has_broker,
            cause: client.cause as i8,
            bytes: signed(client.bytes),
            ..Default::default()
        })
    });
    clients.sort_by_key(|client| Reverse(client.bytes));
    clients
}
