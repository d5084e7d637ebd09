//! Builds the response to a fetch from its last pass, and counts it.

use ottla_broker_clients::metrics::zones::Cause;
use ottla_broker_clients::observations::history::Traffic;
use ottla_broker_clients::observations::recent::is_id_of_inspector;
use ottla_partition::read::{Divergence, Read};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch::{
    AbortedTransaction, EpochEndOffset, FetchResponse, FetchableTopicResponse, LeaderIdAndEpoch,
    NodeEndpoint, PartitionData,
};
use ottla_protocol::wire::Records;
use ottla_storage::log::LogSlice;
use ottla_transport::server::Answer;

use super::Fetch;
use super::pass::Pass;
use crate::api::leaders::CurrentLeaders;
use crate::api::records::fetch_sessions::TopicRef;
use crate::api::zones::ZoneCounter;

/// First Fetch version whose responses contain the leaders' addresses (KIP-951). The leader's id could be sent since version 12, but Kafka
/// does not do so either.
const LEADERS_SINCE: i16 = 16;

impl Fetch {
    pub(super) fn respond(mut self, mut pass: Pass) -> Answer {
        self.refuse_failed_loads(&mut pass);
        self.refuse_if_isolated(&mut pass);
        self.count(&pass);
        let mut response = FetchResponse { session_id: self.session.id, ..FetchResponse::default() };
        let (mut slices, mut last_topic) = (Vec::new(), None);
        for part in pass.parts {
            let has_news = self.session.partitions.tell(part.due.number, part.read.as_ref().ok());
            self.try_idle(&part);
            if !has_news && part.preferred.is_none() && part.diverging.is_none() {
                continue;
            }
            let ((topic, index), _) = self.session.partitions.get(part.due.number).expect("it was read");
            let (mut data, slice) = answer(*index, part.read, self.is_read_committed);
            data.preferred_read_replica = part.preferred.map_or(-1, |id| id.0);
            if let Some(Divergence { epoch, end }) = part.diverging {
                data.diverging_epoch =
                    EpochEndOffset { epoch: epoch.0, end_offset: end.0, ..Default::default() };
            }
            if let Some(forwarded) = part.forwarded {
                data = *forwarded;
            }
            // In a session's order, partitions of one topic may be apart. Only adjacent ones share an entry.
            if last_topic.as_ref() != Some(topic) {
                response.responses.push(topic_entry(topic));
                last_topic = Some(topic.clone());
            }
            response.responses.last_mut().expect("the first partition makes one").partitions.push(data);
            slices.extend(slice);
        }
        if pass.summary.is_urgent && self.call.version >= LEADERS_SINCE {
            self.name_leaders(&mut response);
        }
        self.call.state.sessions.put_back(self.session);
        self.call.reasons = pass.reasons;
        self.call.spliced(&response, slices)
    }

    /// Counts the records of the response for the metrics, the quota and the history.
    fn count(&self, pass: &Pass) {
        let (state, bytes) = (&self.call.state, pass.summary.bytes);
        if let Some(meter) = &self.call.meter {
            if pass.is_withheld && pass.summary.has_more {
                meter.withhold();
            }
            meter.charge_fetched(bytes);
        }
        state.metrics.fetched_bytes.add(bytes as u64);
        if bytes == 0 {
            return;
        }
        let counter = ZoneCounter::new(state, &self.call.connection, &self.client_rack, Cause::Consumers);
        for part in &pass.parts {
            let local = part.read.as_ref().ok().and_then(|read| read.slice.as_ref()).map(LogSlice::len_bytes);
            let bytes = local.or_else(|| Some(part.forwarded.as_ref()?.records.size_bytes()));
            if let (Ok(partition), Some(bytes)) = (&part.due.replica, bytes) {
                counter.count(partition.key().topic_id, bytes);
            }
        }
        if is_id_of_inspector(self.call.sender().client_id) {
            return;
        }
        let mut total = Traffic::default();
        for part in &pass.parts {
            if let (Ok(partition), Ok(Read { slice: Some(slice), .. })) = (&part.due.replica, &part.read) {
                let offsets = slice.next_offset().map_or(0, |next| next.0 - part.due.position.offset.0);
                let traffic = Traffic::read(offsets, slice.len_bytes());
                state.tallies().partition(partition, traffic);
                total = total.plus(traffic);
            }
        }
        state.tallies().client(self.call.connection.id(), total);
    }

    /// Names the leaders of partitions that other brokers lead, so that the client goes there directly.
    fn name_leaders(&self, response: &mut FetchResponse) {
        let (state, image) = (&self.call.state, self.call.state.image());
        let mut leaders = CurrentLeaders::new(state, &image, &self.call.connection);
        for topic in &mut response.responses {
            let Some(known) = leaders.topic(&topic.topic, &topic.topic_id) else { continue };
            for data in &mut topic.partitions {
                if let Some(led) = leaders.find(known, data.partition_index, data.error_code) {
                    let (leader_id, leader_epoch) = (led.leader.0, led.epoch.0);
                    data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() };
                }
            }
        }
        let nodes = leaders.into_nodes().map(|node| NodeEndpoint {
            node_id: node.id.0,
            host: node.host.into(),
            port: node.port,
            rack: node.rack.map(Into::into),
            ..Default::default()
        });
        response.node_endpoints = nodes.collect();
    }
}

fn topic_entry(topic: &TopicRef) -> FetchableTopicResponse {
    match topic {
        TopicRef::Name(name) => FetchableTopicResponse { topic: name.clone(), ..Default::default() },
        TopicRef::Id(id) => FetchableTopicResponse { topic_id: *id, ..Default::default() },
    }
}

fn answer(
    partition_index: i32,
    part: Result<Read, ErrorCode>,
    read_committed: bool,
) -> (PartitionData, Option<LogSlice>) {
    let mut data = PartitionData { partition_index, ..Default::default() };
    data.records = Records::Spliced(0);
    match part {
        Err(code) => {
            data.error_code = code.code();
            data.high_watermark = -1;
            (data, None)
        }
        Ok(read) => {
            data.high_watermark = read.high_watermark.0;
            data.last_stable_offset = read.last_stable_offset.0;
            data.log_start_offset = read.log_start_offset.0;
            let aborted = read.aborted.iter().map(|aborted| AbortedTransaction {
                producer_id: aborted.producer_id.0,
                first_offset: aborted.first_offset.0,
                ..Default::default()
            });
            data.aborted_transactions = read_committed.then(|| aborted.collect());
            let (records, slice) = read.slice.map_or((Records::Spliced(0), None), LogSlice::into_records);
            data.records = records;
            (data, slice)
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Offset;
    use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
    use ottla_storage::descriptors::Descriptors;
    use ottla_storage::files::faulty::FaultyFiles;
    use ottla_storage::log::{Log, LogConfig, OpenFrom};

    use super::*;

    #[test]
    fn records_that_were_read_already_stand_in_the_message() {
        let descriptors = Descriptors::new(FaultyFiles::new().shared(), 1);
        let (dir, from) = ("/t-0".into(), OpenFrom::default());
        let mut log = Log::open(&descriptors, dir, LogConfig::default(), from, 0).unwrap().0;
        // One segment more than may be held.
        let offsets = || (0..).map(Offset).take(descriptors.lent_max() + 1);
        for base_offset in offsets() {
            let mut builder = Builder::new(Compression::None).base_offset(base_offset);
            builder.append(0, None, Some(b"v"), &[]).unwrap();
            let batch = builder.finish().unwrap();
            log.append(&BatchHeader::parse(&batch).unwrap(), &batch[HEADER_BYTES..], 0).unwrap();
            log.sync().unwrap();
            log.roll().unwrap();
        }
        let (high_watermark, log_start_offset) = (log.end_offset(), log.start_offset());
        let read = |from| {
            let slice = Some(log.read(from, high_watermark, 1 << 20, true).unwrap());
            let (last_stable_offset, aborted) = (high_watermark, Vec::new());
            let read = Read {
                slice,
                has_more: false,
                lacks_acknowledged: false,
                high_watermark,
                last_stable_offset,
                log_start_offset,
                aborted,
            };
            let (data, slice) = answer(0, Ok(read), false);
            (data.records, slice)
        };
        let answers: Vec<(Records, Option<LogSlice>)> = offsets().map(read).collect();
        let ((last, nothing), others) = answers.split_last().unwrap();
        assert!(others.len() == descriptors.lent_max() && nothing.is_none());
        let size_bytes = others[0].1.as_ref().unwrap().len_bytes();
        let spliced = Records::Spliced(u32::try_from(size_bytes).unwrap());
        assert!(others.iter().all(|(records, slice)| *records == spliced && slice.is_some()));
        assert_eq!(last.as_bytes().map(bytes::Bytes::len), Some(size_bytes));
    }
}
