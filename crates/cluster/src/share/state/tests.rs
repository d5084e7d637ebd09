//! Scripts for one share partition. A batch is `first-last:state:count`.

use ottla_protocol::generated::records::share_state::{ShareUpdateKey, ShareUpdateValue, UpdatedStateBatch};
use ottla_test_support::script::{Rng, Words, compare};

use super::*;
use crate::machine::StateRecord;
use crate::state_record::with_version;

const NOW: Now = Now { mono_ms: 1, wall_ms: 1 };
const TOPIC: Uuid = Uuid([1; 16]);

#[derive(Default)]
struct World {
    shard: ShareStateShard,
    log: Vec<StateRecord>,
}

impl World {
    fn run(&mut self, event: &str) -> Vec<String> {
        let (verb, words) = Words::parse(event);
        let (state_epoch, leader_epoch) = (words.number("epoch", 1), words.number("leader", 0));
        let (start_offset, partition) = (words.number("start", -1), words.number("partition", 0));
        let batches: Vec<_> = words.list("batches", ',').map(batch).collect();
        let operation = match verb {
            "init" => Operation::Initialize { state_epoch, start_offset },
            "read" => Operation::Read { leader_epoch },
            "write" => {
                let changed = ShareState { state_epoch, start_offset, delivery_complete_count: 0, batches };
                Operation::Write { leader_epoch, changed }
            }
            "delete" => Operation::Delete,
            _ => {
                self.happen(verb, &words);
                return vec![format!("{} stored", self.shard.count())];
            }
        };
        let key = SharePartitionKey { group_id: "g".into(), topic_id: TOPIC, partition };
        let actions = self.shard.handle(NOW, RequestId(0), &Client::default(), (key, operation));
        let shown = |reply: Reply| match reply {
            Ok(Found { state, .. }) if verb == "read" => {
                let show = |it: &StateBatch| {
                    format!(
                        " {}-{}:{}:{}",
                        it.first_offset, it.last_offset, it.state as i8, it.delivery_count
                    )
                };
                let batches: String = state.batches.iter().map(show).collect();
                Some(format!("epoch={} start={}{batches}", state.state_epoch, state.start_offset))
            }
            Ok(_) => None,
            Err(code) => Some(code.name().to_owned()),
        };
        self.perform(actions, words.subject == "failing").into_iter().filter_map(shown).collect()
    }

    fn happen(&mut self, verb: &str, words: &Words<'_>) {
        match verb {
            "reload" => {
                let compacted: BTreeMap<_, _> = self.log.iter().map(|it| (&it.key, &it.value)).collect();
                self.shard = ShareStateShard::default();
                for (key, value) in compacted {
                    assert_eq!(self.shard.replay(key, value.as_deref(), None), Ok(Replayed::Applied));
                }
            }
            "kafka-update" => {
                let key = ShareUpdateKey { group_id: "g".into(), topic_id: TOPIC, partition: 0 };
                let batch = UpdatedStateBatch {
                    first_offset: 8,
                    last_offset: 9,
                    delivery_state: 2,
                    ..Default::default()
                };
                let value = ShareUpdateValue {
                    snapshot_epoch: words.number("snapshot", 0),
                    start_offset: words.number("start", -1),
                    state_batches: vec![batch],
                    ..Default::default()
                };
                self.log.push(StateRecord {
                    key: with_version(1, 0, &key),
                    value: Some(with_version(0, 0, &value)),
                });
            }
            "full" => self.shard.set_bytes_max(self.shard.held_bytes()),
            "delete-topic" => {
                self.shard.delete_topics([Uuid([words.number("id", 1); 16])]);
                while self.shard.next_deadline_ms().is_some() {
                    let actions = self.shard.tick_or_defer(NOW);
                    self.perform(actions, false);
                }
            }
            other => panic!("{other}"),
        }
    }

    fn perform(&mut self, actions: Actions<ShareStateShard>, fails: bool) -> Vec<Reply> {
        let mut replies = Vec::new();
        for action in actions {
            match action {
                Action::Reply { reply, .. } => replies.push(reply),
                Action::Store { id, records } => {
                    self.log.extend(records.into_iter().filter(|_| !fails));
                    let outcome = if fails { Err(StoreError::NotAvailable) } else { Ok(()) };
                    let actions = self.shard.handle_stored(NOW, id, outcome);
                    replies.extend(self.perform(actions, fails));
                }
                other => panic!("{other:?}"),
            }
        }
        replies
    }
}

fn batch(text: &str) -> StateBatch {
    let n: Vec<i8> = text.split(['-', ':']).map(|number| number.parse().unwrap()).collect();
    StateBatch::from_wire(n[0].into(), n[1].into(), n[2], n[3].into()).unwrap()
}

#[track_caller]
fn check(script: &str) {
    let mut world = World::default();
    compare(script, |event| world.run(event));
}

#[test]
fn a_read_fences_earlier_leaders_also_at_the_next_coordinator() {
    check(
        "> read
         INVALID_REQUEST
         > init
         > read leader=3
         epoch=1 start=-1
         > reload
         1 stored
         > write leader=2 start=5
         FENCED_LEADER_EPOCH
         > read leader=2
         FENCED_LEADER_EPOCH
         > write leader=3 start=5",
    );
}

#[test]
fn late_repetitions_undo_nothing() {
    check(
        "> init start=0
         > read
         epoch=1 start=0
         > write start=2 batches=0-3:0:1,4-5:2:1,6-6:2:1
         > write start=1 batches=1-8:0:1
         > init start=0
         > init epoch=2
         > reload
         1 stored
         > read
         epoch=1 start=2 2-3:0:1 4-6:2:1 7-8:0:1",
    );
}

#[test]
fn a_reset_or_a_deletion_fences_what_leaders_have_read() {
    check(
        "> init start=7
         > read
         epoch=1 start=7
         > init epoch=2 start=3
         > init epoch=1 start=7
         FENCED_STATE_EPOCH
         > read
         epoch=2 start=3
         > write epoch=1 start=9
         FENCED_STATE_EPOCH
         > delete
         > write epoch=2 start=9
         FENCED_STATE_EPOCH
         > init epoch=2
         > write epoch=2 start=9
         FENCED_STATE_EPOCH",
    );
}

#[test]
fn the_start_of_an_added_partition_does_not_undo_a_reset() {
    check(
        "> init epoch=0 start=0
         > read
         epoch=0 start=0
         > init epoch=2 start=7
         > init epoch=0 start=0
         > read
         epoch=2 start=7",
    );
}

#[test]
fn the_next_request_makes_up_for_a_failed_write() {
    check(
        "> init failing start=4
         COORDINATOR_NOT_AVAILABLE
         > init
         > reload
         1 stored
         > delete failing
         COORDINATOR_NOT_AVAILABLE
         > delete
         > reload
         0 stored",
    );
}

#[test]
fn an_update_counts_only_for_its_snapshot() {
    check(
        "> init start=0
         > kafka-update snapshot=0 start=3
         1 stored
         > reload
         1 stored
         > read
         epoch=1 start=3 8-9:2:0
         > init epoch=2 start=0
         > reload
         1 stored
         > read
         epoch=2 start=0",
    );
}

#[test]
fn only_new_share_partitions_need_room() {
    check(
        "> init
         > full
         1 stored
         > init partition=1
         GROUP_MAX_SIZE_REACHED
         > init epoch=2 start=1
         > delete
         > init partition=1",
    );
}

#[test]
fn a_deleted_topic_loses_all_of_its_state() {
    let mut world = World::default();
    for partition in 0..=2 * SWEPT_AT_ONCE_MAX {
        world.run(&format!("init partition={partition}"));
    }
    assert_eq!(world.run("delete-topic id=2"), ["2001 stored"]);
    assert_eq!((world.run("delete-topic"), world.shard.held_bytes()), (vec!["0 stored".to_owned()], 0));
    assert_eq!(world.run("reload"), ["0 stored"]);
}

#[test]
fn changes_give_the_same_state_in_any_order() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut change = || {
            let [start, first, more, state, count] = [5, 20, 8, 5, 3].map(|end| rng.below(end));
            let batches = vec![batch(&format!("{first}-{}:{state}:{count}", first + more))];
            ShareState { start_offset: start.cast_signed(), batches, ..ShareState::default() }
        };
        let changes: Vec<_> = (0..8).map(|_| change()).collect();
        let merge = |state: ShareState, changed| state.merged(changed);
        let merged = changes.iter().fold(ShareState::default(), merge);
        assert_eq!(merged, changes.iter().rev().fold(ShareState::default(), merge), "seed {seed}");
        assert!(merged.batches.is_sorted_by(|a, b| a.last_offset < b.first_offset), "seed {seed}");
        for offset in merged.start_offset..30 {
            let is_named = |state: &ShareState| {
                state.batches.iter().any(|it| (it.first_offset..=it.last_offset).contains(&offset))
            };
            assert_eq!(is_named(&merged), changes.iter().any(is_named), "seed {seed}");
        }
    }
}
