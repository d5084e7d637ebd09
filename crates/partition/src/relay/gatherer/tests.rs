use proptest::prelude::*;

use super::*;

const LINGER_MS: i64 = 250;
const HEAVY: usize = 200_000;
const ME: BrokerId = BrokerId(1);

fn gatherer() -> Gatherer {
    Gatherer::new(ME, LINGER_MS, 4 * OBJECT_BYTES, 7)
}

fn ids<const N: usize>(ids: [i32; N]) -> BTreeSet<BrokerId> {
    ids.map(BrokerId).into()
}

/// Offers a batch of a partition that is led here, or by `leader`, and has replicas on the brokers 2 and 3.
fn offer(
    gatherer: &mut Gatherer,
    leader: Option<i32>,
    bytes: usize,
    now_ms: i64,
) -> Option<Arc<RelayObject>> {
    let route = RelayRoute { leader: leader.map(BrokerId), receivers: ids([2, 3]).into_iter().collect() };
    gatherer.offer(&[], &vec![0; bytes], &route, now_ms).map(|placed| placed.location.object)
}

fn upload(gatherer: &mut Gatherer, now_ms: i64) -> Upload {
    let [upload] = gatherer.take_uploads(now_ms).try_into().unwrap();
    upload
}

#[test]
fn an_object_is_closed_after_the_linger_or_when_it_is_full() {
    let mut gatherer = gatherer();
    let (first, second) = (offer(&mut gatherer, None, HEAVY, 0), offer(&mut gatherer, None, 10, 100));
    assert_eq!(first.unwrap().id(), second.unwrap().id());
    assert_eq!((gatherer.due_ms(), gatherer.take_uploads(249).len()), (Some(LINGER_MS), 0));
    assert_eq!(upload(&mut gatherer, 250).contents.len(), HEAVY + 10);
    offer(&mut gatherer, None, OBJECT_BYTES, 300).unwrap();
    assert_eq!(upload(&mut gatherer, 300).receivers, ids([2, 3]));
}

#[test]
fn light_traffic_never_waits() {
    let mut gatherer = gatherer();
    assert!((0..1000).all(|step| offer(&mut gatherer, None, 4000, step * 10).is_none()));
    offer(&mut gatherer, None, HEAVY, 10_000).unwrap();
    upload(&mut gatherer, 10_250);
    assert!(offer(&mut gatherer, None, 4000, 10_001 + IDLE_MS).is_none(), "after a burst");
}

#[test]
fn a_producer_that_cannot_fill_objects_is_delayed_only_briefly() {
    let mut gatherer = gatherer();
    while offer(&mut gatherer, None, 16_000, 0).is_none() {}
    for round in 1..=SMALL_OBJECTS_MAX.into() {
        let object = offer(&mut gatherer, None, 16_000, (round - 1) * LINGER_MS).unwrap();
        assert!(gatherer.take_uploads(round * LINGER_MS).is_empty());
        assert_eq!(object.holders(), Some(ids([])));
    }
    assert!(offer(&mut gatherer, None, HEAVY, LIGHT_PAUSE_MS).is_none());
    assert!(offer(&mut gatherer, None, HEAVY, LIGHT_PAUSE_MS + 1000).is_some());
}

#[test]
fn after_a_failed_upload_no_batch_waits_until_a_probe_has_succeeded() {
    let mut gatherer = gatherer();
    offer(&mut gatherer, None, HEAVY, 0).unwrap();
    let failed = upload(&mut gatherer, 250);
    let next = offer(&mut gatherer, None, HEAVY, 900).unwrap();
    gatherer.finish(&failed, None, 1000);
    assert!(gatherer.take_uploads(1150).is_empty());
    assert_eq!([failed.object.holders(), next.holders()], [Some(ids([])), Some(ids([]))]);
    for (probe_ms, holders) in [(3000, None), (7000, Some(ids([])))] {
        assert!(offer(&mut gatherer, None, HEAVY, probe_ms - 1).is_none() && gatherer.due_ms().is_none());
        assert!(offer(&mut gatherer, None, HEAVY, probe_ms).is_none());
        assert_eq!(gatherer.fault_ms(probe_ms), Some(probe_ms - 1000));
        let probe = upload(&mut gatherer, probe_ms);
        gatherer.finish(&probe, holders, probe_ms);
    }
    assert_eq!(gatherer.fault_ms(7000), None);
    assert!(offer(&mut gatherer, None, HEAVY, 7000).is_some());
}

#[test]
fn a_broker_that_cannot_download_is_left_out_and_the_others_continue() {
    let mut gatherer = gatherer();
    offer(&mut gatherer, None, HEAVY, 0).unwrap();
    let first = upload(&mut gatherer, 250);
    gatherer.finish(&first, Some(ids([2])), 500);
    assert!(offer(&mut gatherer, Some(3), HEAVY, 600).is_none(), "it leads this partition");
    offer(&mut gatherer, Some(2), HEAVY, 600).unwrap();
    let second = upload(&mut gatherer, 850);
    assert_eq!((&second.receivers, second.is_needed_here), (&ids([2]), true));
    assert_eq!(gatherer.fault_ms(600 + FAULT_KEPT_MS), None, "nothing is sent to it any more");
}

#[test]
fn batches_are_sent_directly_while_the_memory_is_used_up() {
    let mut gatherer = gatherer();
    assert_eq!((0..9).map_while(|_| offer(&mut gatherer, None, OBJECT_BYTES, 0)).count(), 4);
    let mut uploads = gatherer.take_uploads(0);
    let first = uploads.remove(0);
    gatherer.finish(&first, Some(ids([2, 3])), 100);
    assert!(offer(&mut gatherer, None, OBJECT_BYTES, 100).is_none());
    drop(first);
    assert!(offer(&mut gatherer, None, OBJECT_BYTES, 100).is_some());
}

proptest! {
    #[test]
    fn every_upload_saves_more_than_it_costs_and_every_object_is_settled(
        steps in prop::collection::vec((0..400_i64, 0..150_000_usize, 0..8_u8), 1..200),
    ) {
        let (mut gatherer, mut now_ms, mut objects) = (gatherer(), 0, Vec::new());
        for (pause_ms, bytes, outcome) in steps.into_iter().chain([(LINGER_MS, 0, 7)]) {
            now_ms += pause_ms;
            if bytes > 0 {
                objects.extend(offer(&mut gatherer, None, bytes, now_ms));
            }
            for upload in gatherer.take_uploads(now_ms) {
                let count = upload.receivers.len();
                prop_assert!(upload.is_probe || upload.contents.len() * 2 >= UPLOAD_PRICE + count * DOWNLOAD_PRICE);
                let holders = (outcome > 0).then(|| if outcome == 1 { ids([2]) } else { ids([2, 3]) });
                gatherer.finish(&upload, holders, now_ms);
            }
        }
        prop_assert!(objects.iter().all(|object| object.holders().is_some()));
        prop_assert_eq!(gatherer.held_bytes.load(Ordering::Relaxed), 0);
    }
}
