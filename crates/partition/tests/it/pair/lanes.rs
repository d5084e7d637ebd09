//! Which of a follower's sessions fetches each partition, and when a follower pauses for its disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_partition::append::Acks;
use ottla_partition::replicate::Now;
use ottla_partition::sessions::follower::FollowerSession;
use ottla_partition::sessions::lanes::Lane::{Bulk, CatchUp, Main};
use ottla_partition::sessions::lanes::{Lane, LaneCommand, LaneEvent};
use ottla_partition::sessions::leader::FollowerSessions;
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::ids::{BrokerId, Offset};
use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
use ottla_protocol::wire::Records;
use ottla_storage::files::faulty::FaultyFiles;
use ottla_storage::log::LogConfig;
use ottla_storage::pacing::Pacer;

use super::node::{NOW, Node, TIME, serving};
use super::sessions::{LIMITS, TOPIC, image, with_records};

const MIB: usize = 1 << 20;
const NONE: [i32; 0] = [];

/// Both replicas of some partitions, and the lanes between them.
struct Link {
    leaders: Vec<Node>,
    followers: Vec<Node>,
    sessions: FollowerSessions,
    lanes: BTreeMap<Lane, FollowerSession>,
    now: Now,
}

fn node(id: i32, index: i32, files: FaultyFiles) -> Node {
    let node = Node::on(id, files, LogConfig::default());
    let key = PartitionKey { index, ..node.partition.key().clone() };
    let (settings, owner) = (node.partition.spec().settings, node.owner.clone());
    Node { partition: Partition::new(key, BrokerId(id), settings, owner.clone(), owner), ..node }
}

impl Link {
    /// Each partition's follower is in the ISR or not. All followers share a slow device.
    fn without_lanes(in_sync: &[bool]) -> Self {
        let mut main = FollowerSession::new(BrokerId(1), LIMITS);
        let (mut leaders, mut followers, backlog) = (Vec::new(), Vec::new(), Arc::default());
        for (index, &is_in_sync) in (0..).zip(in_sync) {
            let slow = FaultyFiles::new();
            slow.set_pacer(Pacer::fixed(1 << 20));
            let (leader, follower) = (node(1, index, FaultyFiles::new()), node(2, index, slow));
            leader.lead(1, 0, if is_in_sync { &[1, 2] } else { &[1] }, 1);
            follower.owner.backlog.set(Arc::clone(&backlog)).unwrap();
            follower.follow(1, 1);
            follower.change(|spec| spec.is_in_sync = is_in_sync);
            main.follow(follower.partition.clone());
            leaders.push(leader);
            followers.push(follower);
        }
        Self {
            leaders,
            followers,
            sessions: FollowerSessions::default(),
            lanes: [(Main, main)].into(),
            now: TIME,
        }
    }

    fn new(in_sync: &[bool]) -> Self {
        let mut link = Self::without_lanes(in_sync);
        link.lane(Main).allow_lanes(Some(2));
        link
    }

    /// The only partition is lent to the catch-up lane, and lacks two batches, each of which fills a response.
    fn catching_up() -> Self {
        let mut link = Self::new(&[false]);
        (0..2).for_each(|_| link.write(0, MIB));
        assert_eq!([link.fetch(Main), link.fetch(Main)], [NONE; 2]);
        link
    }

    /// The first partition is in the ISR, and lent to the first bulk lane. The second one is quiet.
    fn flooded() -> Self {
        let mut link = Self::new(&[true, true]);
        link.write(0, 16 * MIB);
        assert_eq!(link.fetch(Main), [0]);
        link.write(0, 1);
        assert_eq!(link.fetch(Main), [0], "the lane is not connected yet");
        link.tell_main(Bulk(0), LaneEvent::Connected);
        link.write(1, 1);
        assert_eq!(link.fetch(Main), [1]);
        assert_eq!(link.fetch(Bulk(0)), NONE);
        link
    }

    fn lane(&mut self, lane: Lane) -> &mut FollowerSession {
        self.lanes.get_mut(&lane).unwrap()
    }

    fn running(&self) -> Vec<Lane> {
        self.lanes.keys().copied().collect()
    }

    fn write(&self, index: usize, value_bytes: usize) {
        let mut builder = Builder::new(Compression::None);
        builder.append(NOW, None, Some(&vec![1; value_bytes]), &[]).unwrap();
        let (batch, partition) = (builder.finish().unwrap(), &self.leaders[index].partition);
        let header = BatchHeader::parse(&batch).unwrap();
        partition.append_as_leader(&header, &batch[HEADER_BYTES..], Acks::All, NOW).unwrap();
        partition.flush_now();
    }

    /// One request of a lane and its answer. Returns the partitions for which the leader has sent records.
    fn fetch(&mut self, lane: Lane) -> Vec<i32> {
        let now = self.now;
        let next = self.lane(lane).next_request(BrokerId(2), 2, 0, now);
        self.deliver();
        let Some((number, request)) = next else { return Vec::new() };
        let find = |_, index| Ok(self.leaders[usize::try_from(index).unwrap()].partition.clone());
        let parked = self.sessions.handle(&request, &image(), find).unwrap();
        let mut answer = parked.answer(&serving, now, true).unwrap();
        let (indexes, mut slices) = (with_records(&answer), answer.slices.iter());
        for data in answer.response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
            if let Records::Spliced(1..) = data.records {
                let mut bytes = vec![0; data.records.size_bytes()];
                slices.next().unwrap().read_at(&mut bytes, 0).unwrap();
                data.records = Records::Bytes(bytes.into());
            }
        }
        let syncs = self.followers[0].owner.clone();
        self.lane(lane).handle(&*syncs, number, &answer.response, now, &mut |_| {}).unwrap();
        indexes
    }

    fn deliver(&mut self) {
        let now = self.now;
        for lane in self.running() {
            self.lane(lane).take_events().into_iter().for_each(|event| self.tell_main(lane, event));
        }
        for (lane, command) in self.lane(Main).take_commands() {
            if let LaneCommand::Open = command {
                let session = self.lane(Main).open_lane(lane, now);
                assert!(self.lanes.insert(lane, session).is_none());
            } else {
                self.lane(lane).handle_command(command, now);
            }
        }
    }

    fn tell_main(&mut self, lane: Lane, event: LaneEvent) {
        let now = self.now;
        if let LaneEvent::Ended | LaneEvent::Failed = event {
            self.lanes.remove(&lane);
        }
        self.lane(Main).handle_event(lane, event, now);
    }

    fn is_over(&mut self, lane: Lane) -> bool {
        self.deliver();
        self.lanes[&lane].is_over(self.now)
    }

    fn sync(&mut self, index: i32) {
        self.followers[usize::try_from(index).unwrap()].partition.flush_now();
        self.lane(Main).synced((TOPIC, index));
        self.deliver();
    }
}

#[test]
fn a_replica_catches_up_in_its_own_lane_and_then_returns() {
    let mut link = Link::new(&[false, true]);
    [0, 1].into_iter().for_each(|index| link.write(index, 1));
    assert_eq!([link.fetch(Main), link.fetch(Main)], [vec![1], vec![]]);
    link.now.steady_ms += 60_000;
    assert!(!link.is_over(CatchUp), "it may wait for a throttle");
    assert_eq!([link.fetch(CatchUp), link.fetch(CatchUp)], [vec![0], vec![]]);
    link.write(0, 1);
    assert_eq!([link.fetch(CatchUp), link.fetch(Main)], [vec![], vec![0]]);
    assert_eq!(link.followers[0].bounds(), (0, 2));
    assert!(!link.is_over(CatchUp));
    link.now.steady_ms = link.lane(CatchUp).due_ms().unwrap();
    assert!(link.is_over(CatchUp));
}

#[test]
fn a_replica_that_has_just_caught_up_is_not_lent_again_at_once() {
    let mut link = Link::catching_up();
    assert_eq!([(); 3].map(|()| link.fetch(CatchUp).len()), [1, 1, 0]);
    (0..3).for_each(|_| link.write(0, MIB));
    assert_eq!([link.fetch(Main), link.fetch(Main)], [[0]; 2]);
    link.now.steady_ms += 1000;
    assert_eq!([link.fetch(Main), link.fetch(CatchUp)], [vec![], vec![0]]);
}

#[test]
fn replicas_that_lack_no_committed_records_open_no_lane() {
    let mut link = Link::new(&[false, true]);
    assert_eq!([link.fetch(Main), link.fetch(Main)], [NONE; 2]);
    for index in [0, 1, 0] {
        link.write(index, MIB);
        assert_eq!(link.fetch(Main), [i32::try_from(index).unwrap()]);
    }
    assert_eq!(link.running(), [Main]);
}

#[test]
fn a_leader_without_lanes_serves_everything_in_one_session() {
    let mut link = Link::without_lanes(&[false]);
    (0..2).for_each(|_| link.write(0, 9 * MIB));
    assert_eq!([(); 3].map(|()| link.fetch(Main).len()), [1, 1, 0]);
    assert_eq!(link.running(), [Main]);
}

#[test]
fn a_partition_stays_in_a_bulk_lane_while_it_has_a_heavy_load() {
    let mut link = Link::flooded();
    let mut lane_of_next_write = |after_ms, value_bytes| {
        link.now.steady_ms += after_ms;
        link.write(0, value_bytes);
        let lanes = [Bulk(0), Main, Bulk(0)].into_iter().filter(|lane| link.fetch(*lane) == [0]);
        let lanes: Vec<_> = lanes.collect();
        (lanes, link.leaders[0].partition.is_stale_leader(), link.is_over(Bulk(0)))
    };
    assert_eq!(lane_of_next_write(4000, MIB), (vec![Bulk(0)], false, false));
    assert_eq!(lane_of_next_write(4000, 1), (vec![Bulk(0)], false, false));
    assert_eq!(lane_of_next_write(1000, 1), (vec![Bulk(0)], false, true));
    assert_eq!(lane_of_next_write(0, 1), (vec![Main], false, true));
    assert_eq!(link.followers[0].bounds(), link.leaders[0].bounds());
}

#[test]
fn heavy_partitions_are_spread_over_the_bulk_lanes() {
    let mut link = Link::flooded();
    link.sync(0);
    link.write(1, 8 * MIB);
    assert_eq!([link.fetch(Main), link.fetch(Main)], [vec![1], vec![]]);
    assert_eq!(link.running(), [Main, Bulk(0), Bulk(1)]);
}

#[test]
fn the_main_lane_replaces_one_that_has_failed_for_a_while() {
    let mut link = Link::catching_up();
    link.write(0, MIB);
    link.tell_main(CatchUp, LaneEvent::Failed);
    assert_eq!([link.fetch(Main), link.fetch(Main)], [[0]; 2]);
    assert_eq!(link.running(), [Main]);
    link.now.steady_ms += 10_000;
    assert_eq!([link.fetch(Main), link.fetch(CatchUp)], [vec![], vec![0]]);
}

#[test]
fn a_leader_learns_that_it_was_replaced_whichever_lane_tells_it_first() {
    for order in [[Main, Bulk(0)], [Bulk(0), Main]] {
        let mut link = Link::flooded();
        link.lane(Main).leave((TOPIC, 0));
        link.deliver();
        for lane in order.into_iter().chain(order) {
            link.fetch(lane);
            assert!(link.leaders[0].partition.is_stale_leader(), "{order:?}");
        }
    }
}

#[test]
fn a_removed_replica_closes_its_lane_without_a_notice_to_the_leader() {
    let (mut link, now) = (Link::flooded(), TIME);
    link.lane(Main).give_up((TOPIC, 1), now);
    assert!(!link.is_over(Bulk(0)));
    link.lane(Main).give_up((TOPIC, 0), now);
    assert!(link.is_over(Bulk(0)) && !link.lane(Bulk(0)).has_left());
}

#[test]
fn in_a_new_leader_epoch_neither_lane_fetches_a_partition_before_it_is_returned() {
    let (mut link, now) = (Link::catching_up(), TIME);
    link.leaders[0].lead(2, 1, &[1], 1);
    link.followers[0].follow(1, 2);
    assert!(link.lane(CatchUp).next_request(BrokerId(2), 2, 0, now).is_none());
    let partition = link.followers[0].partition.clone();
    link.lane(Main).follow(partition);
    assert_eq!(link.lane(Main).next_request(BrokerId(2), 2, 0, now).unwrap().1.topics, []);
    link.deliver();
    let returned = link.lane(CatchUp).take_events();
    link.tell_main(CatchUp, returned[0]);
    let (_, request) = link.lane(Main).next_request(BrokerId(2), 2, 1, now).unwrap();
    assert_eq!(request.topics[0].partitions[0].current_leader_epoch, 2);
}

#[test]
fn a_late_return_does_not_end_the_next_loan() {
    let mut link = Link::catching_up();
    let partition = link.followers[0].partition.clone();
    link.lane(Main).follow(partition);
    link.deliver();
    let returned = link.lane(CatchUp).take_events()[0];
    for _ in 0..2 {
        link.tell_main(CatchUp, returned);
        assert_eq!([link.fetch(Main), link.fetch(Main)], [NONE; 2]);
    }
    assert_eq!([(); 3].map(|()| link.fetch(CatchUp).len()), [1, 1, 0]);
}

#[test]
fn reports_of_lent_partitions_are_repeated_after_the_main_lane_has_reconnected() {
    let mut link = Link::flooded();
    link.sync(0);
    link.followers[0].owner.reports.lock().unwrap().clear();
    link.lane(Main).begin();
    assert!(link.is_over(Bulk(0)));
    link.tell_main(Bulk(0), LaneEvent::Ended);
    link.fetch(Main);
    link.leaders[0].hear(&link.followers[0]);
    assert_eq!(link.leaders[0].partition.high_watermark(), Offset(2));
}

#[test]
fn the_main_lane_begins_its_session_before_it_lends_a_partition() {
    let mut link = Link::new(&[true]);
    link.write(0, 16 * MIB);
    assert_eq!(link.fetch(Main), [0]);
    link.lane(Main).begin();
    link.fetch(Main);
    assert_eq!(link.running(), [Main]);
}

#[test]
fn a_replica_that_is_behind_keeps_its_log_until_it_gets_the_first_batch() {
    let mut link = Link::new(&[false]);
    link.write(0, 1);
    link.leaders[0].catch_up(&link.followers[0]);
    link.write(0, 1);
    link.leaders[0].partition.delete_records(Offset(1), NOW).unwrap();
    assert_eq!((link.fetch(Main), link.followers[0].bounds()), (vec![], (0, 1)));
    assert_eq!([link.fetch(Main), link.fetch(CatchUp)], [vec![], vec![0]]);
    assert_eq!(link.followers[0].bounds(), (1, 2));
}

#[test]
fn new_sessions_of_one_lane_do_not_end_those_of_another() {
    let mut link = Link::flooded();
    for _ in 0..3 {
        link.lane(Bulk(0)).begin();
        link.fetch(Bulk(0));
    }
    link.write(1, 1);
    assert_eq!(link.fetch(Main), [1]);
}

#[test]
fn partitions_with_a_backlog_pause_until_their_sync_while_their_device_has_too_much() {
    let mut link = Link::without_lanes(&[true; 3]);
    for (index, value_bytes) in [(0, 30 * MIB), (1, 2 * MIB), (2, 1), (2, 1)] {
        link.write(index, value_bytes);
        assert_eq!(link.fetch(Main), [i32::try_from(index).unwrap()]);
    }
    link.write(1, 1);
    link.now.steady_ms = link.lane(Main).due_ms().unwrap();
    assert_eq!(link.fetch(Main), NONE);
    link.sync(1);
    assert_eq!((link.fetch(Main), link.lane(Main).due_ms()), (vec![1], None));
}

#[test]
fn the_catch_up_lane_pauses_as_a_whole_while_the_device_has_too_much() {
    let mut link = Link::new(&[false; 2]);
    [(0, 32 * MIB), (0, MIB), (1, 1)].into_iter().for_each(|(index, bytes)| link.write(index, bytes));
    assert_eq!([link.fetch(Main), link.fetch(Main)], [NONE; 2]);
    assert_eq!([link.fetch(CatchUp), link.fetch(CatchUp)], [vec![0], vec![]]);
    link.sync(0);
    assert_eq!(link.fetch(CatchUp), [1]);
}
