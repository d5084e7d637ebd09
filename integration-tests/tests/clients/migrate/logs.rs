//! Reads what a topic holds, with Fetch alone and none of the code that copies, and compares two clusters.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpStream};

use ottla_integration_tests::cli::ClusterAddress;
use ottla_integration_tests::requests::{self, Topic};
use ottla_integration_tests::wait_until;
use ottla_integration_tests::wire::Connection;
use ottla_protocol::generated::fetch::FetchResponse;
use ottla_protocol::generated::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use serde_json::Value;

use super::{WAIT_MAX, ottla};

const FETCH_VERSION: i16 = 12;
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

/// A batch's bytes, with 0 as the leader epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored(Vec<u8>);

impl Stored {
    fn number(&self, position: usize, size: usize) -> i64 {
        self.0[position..position + size].iter().fold(0, |sum, byte| (sum << 8) | i64::from(*byte))
    }

    pub fn base_offset(&self) -> i64 {
        self.number(0, 8)
    }

    pub fn next_offset(&self) -> i64 {
        self.base_offset() + self.number(23, 4) + 1
    }

    /// Whether it has neither records nor a producer, and only says where a log ends.
    fn is_filler(&self) -> bool {
        self.number(57, 4) == 0 && self.number(43, 8) == -1
    }
}

/// All that a client can learn about a partition's records.
#[derive(Debug, PartialEq, Eq)]
pub struct Log {
    pub start: i64,
    pub stable: i64,
    pub end: i64,
    pub batches: Vec<Stored>,
    /// The producers of aborted transactions, with their first offsets, but none below `start`.
    pub aborted: BTreeSet<(i64, i64)>,
}

/// The logs of all partitions.
pub fn logs(at: &impl ClusterAddress, topic: &str) -> Vec<Log> {
    let addresses = at.addresses();
    wait_until(WAIT_MAX, &format!("the leaders of {topic}"), || {
        let mut addresses = addresses.split(',').map(|address| address.parse().expect("an address"));
        let metadata = addresses.find_map(connect)?.metadata(topic);
        let described = metadata.topics.first().filter(|described| described.error_code == 0)?;
        let topic = Topic { name: topic.to_owned(), id: described.topic_id };
        let read_partition = |index| {
            let partition = described.partitions.iter().find(|one| one.partition_index == index)?;
            let leader = metadata.brokers.iter().find(|broker| broker.node_id == partition.leader_id)?;
            let address = format!("{}:{}", &*leader.host, leader.port).parse().expect("an address");
            read(&mut connect(address)?, &topic, index)
        };
        (0..).take(described.partitions.len()).map(read_partition).collect()
    })
}

fn connect(address: SocketAddr) -> Option<Connection> {
    TcpStream::connect(address).is_ok().then(|| Connection::open(address))
}

fn offset_at(leader: &mut Connection, topic: &Topic, partition_index: i32, timestamp: i64) -> Option<i64> {
    let partition =
        ListOffsetsPartition { partition_index, current_leader_epoch: -1, timestamp, ..Default::default() };
    let name = topic.name.as_str().into();
    let topics = vec![ListOffsetsTopic { name, partitions: vec![partition], ..Default::default() }];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let reply: ListOffsetsResponse = leader.ask(&request, 7);
    let found = &reply.topics[0].partitions[0];
    (found.error_code == 0).then_some(found.offset)
}

/// `None` if the broker does not lead the partition, or its log has been trimmed meanwhile.
fn read(leader: &mut Connection, topic: &Topic, index: i32) -> Option<Log> {
    let (start, end) = (offset_at(leader, topic, index, EARLIEST)?, offset_at(leader, topic, index, LATEST)?);
    let mut log = Log { start, stable: end, end, batches: Vec::new(), aborted: BTreeSet::new() };
    let mut next = start;
    loop {
        let mut request = requests::fetch_request(topic, index, next, FETCH_VERSION);
        (request.max_wait_ms, request.isolation_level) = (0, i8::from(next < log.stable));
        let reply: FetchResponse = leader.ask(&request, FETCH_VERSION);
        let data = reply.responses.first()?.partitions.first().filter(|data| data.error_code == 0)?;
        log.stable = log.stable.min(data.last_stable_offset);
        let aborted = data.aborted_transactions.iter().flatten();
        log.aborted.extend(aborted.map(|one| (one.producer_id, one.first_offset.max(start))));
        let batches = split(&requests::records(data));
        let is_at_open_transaction = request.isolation_level == 1 && next >= log.stable;
        if batches.is_empty() && !is_at_open_transaction {
            return Some(log);
        }
        next = batches.last().map_or(next, Stored::next_offset);
        log.batches.extend(batches.into_iter().filter(|batch| !batch.is_filler()));
        if next >= end {
            return Some(log);
        }
    }
}

/// The whole batches in these bytes.
fn split(mut bytes: &[u8]) -> Vec<Stored> {
    let mut batches = Vec::new();
    while let Some(length) = bytes.get(8..12) {
        let size = 12 + u32::from_be_bytes(length.try_into().expect("four bytes")) as usize;
        let Some((batch, rest)) = bytes.split_at_checked(size) else { break };
        let mut batch = batch.to_vec();
        batch[12..16].fill(0);
        batches.push(Stored(batch));
        bytes = rest;
    }
    batches
}

/// The committed records, ordered by partition and offset.
pub fn committed(at: &impl ClusterAddress, topic: &str) -> Vec<Value> {
    let mut records = ottla(at, &format!("consume {topic}"));
    records.sort_by_key(|record| (record["partition"].as_i64(), record["offset"].as_i64()));
    records
}

/// Checks that both have the same bounds, batches and aborted transactions, and no open one.
pub fn assert_same(source: &impl ClusterAddress, target: &impl ClusterAddress, topic: &str) {
    let (originals, copies) = (logs(source, topic), logs(target, topic));
    assert_eq!(originals.len(), copies.len(), "partitions of {topic}");
    for (index, (original, copy)) in originals.iter().zip(&copies).enumerate() {
        let bounds = |log: &Log| (log.start, log.stable, log.end);
        assert_eq!(bounds(original), bounds(copy), "start, stable offset and end of {topic}-{index}");
        assert_eq!(copy.stable, copy.end, "{topic}-{index} has an open transaction");
        let other = original.batches.iter().zip(&copy.batches).find(|(one, other)| one != other);
        let offsets = other.map(|(one, other)| (one.base_offset(), other.base_offset()));
        assert_eq!(offsets, None, "the first batches that differ in {topic}-{index}");
        assert_eq!(original.batches.len(), copy.batches.len(), "batches of {topic}-{index}");
        assert_eq!(original.aborted, copy.aborted, "aborted transactions of {topic}-{index}");
    }
}

/// Waits until the target's logs end where the source's do.
pub fn await_same_ends(source: &impl ClusterAddress, target: &impl ClusterAddress, topic: &str) {
    let ends = |logs: Vec<Log>| logs.iter().map(|log| log.end).collect::<Vec<_>>();
    let expected = ends(logs(source, topic));
    let what = format!("the ends {expected:?} of {topic}");
    wait_until(WAIT_MAX, &what, || (ends(logs(target, topic)) == expected).then_some(()));
}
