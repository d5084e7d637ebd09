//! Rounds, shared notes, and the steps of a failback.

use bytes::Bytes;
use ottla_cluster::copy_action::CopyAction;
use ottla_cluster::image::Resource;
use ottla_cluster::limits::{SHARED_NOTE_NAME_BYTES_MAX, SHARED_NOTES_BYTES_MAX, SHARED_NOTES_MAX};
use ottla_protocol::generated::alter_copies::WantedNote;

use super::*;

impl Script {
    /// The values of the response, or its error.
    fn share(&mut self, action: CopyAction, notes: &[(&str, &str)]) -> Result<Vec<Bytes>, String> {
        let notes = notes.iter().map(|(name, value)| WantedNote {
            name: (*name).into(),
            value: (*value).to_owned().into(),
            ..WantedNote::default()
        });
        let request =
            AlterCopiesRequest { action: action as i8, shared_notes: notes.collect(), ..Default::default() };
        let (response, _) = self.decide_on_copies(&request);
        match response.error_message {
            Some(text) => Err(text.to_string()),
            None => Ok(response.shared_notes.into_iter().map(|note| note.value).collect()),
        }
    }
}

#[test]
fn only_the_holder_of_all_its_topics_stores_a_round_which_outlasts_the_opening() {
    let mut s = with_topics();
    s.check_copies(
        r#"> claim a
        closed "there" 1 b"" []
        > round a,b time=10 ends=4
        PRODUCER_FENCED: The topic b is not closed for a copy.
        > round a time=10 ends=4,5,6
        INVALID_REQUEST: The topic a has 2 partition(s), but 3 end offset(s).
        > round a time=-2
        INVALID_REQUEST: The time of the round of a must be at least -1.
        > describe a
        closed "there" 1 b"" []
        > round a time=10 ends=4
        > round a lacks=yes ends=9,9
        > claim a
        closed "there" 2 b"" [] round 10 [4] lacks
        > round a time=20 ends=4,5
        PRODUCER_FENCED: Another run has taken over the copy into a: its epoch is 2.
        > round a epoch=2 time=20 ends=4,5
        > note a epoch=2 note=forks
        closed "there" 2 b"forks" [] round 20 [4, 5] lacks
        > open a epoch=2 ends=6,7 note=last
        open "there" 2 b"last" [6, 7] round 20 [4, 5] lacks
        > round a epoch=2 time=30 ends=6,7
        PRODUCER_FENCED: The copy into a is finished, and the topic is open.
        > claim b
        closed "there" 1 b"" []
        > round b time=10 ends=4 lacks=yes
        > release b
        open "" 1 b"" []"#,
    );
}

#[test]
fn a_round_is_one_record_with_the_ends_that_have_moved() {
    let mut s = with_topics();
    s.run_copies("claim a,b");
    s.run_copies("round a,b time=10 ends=4");
    let topics = [("a", 4), ("b", 5)].map(|(name, end)| WantedCopy {
        topic_id: s.image.topic_by_name(name).unwrap().id,
        copy_epoch: 1,
        round_time_ms: 11,
        end_offsets: vec![end],
        ..WantedCopy::default()
    });
    let request =
        AlterCopiesRequest { action: CopyAction::Round as i8, topics: topics.into(), ..Default::default() };
    let (_, records) = s.decide_on_copies(&request);
    let [MetadataRecord::CopyRound(round)] = &records[..] else { panic!("{records:?}") };
    let ends: Vec<_> = round.topics.iter().map(|topic| topic.end_offsets.clone()).collect();
    assert_eq!((round.time_ms, ends), (11, vec![None, Some(vec![5])]));
    assert_eq!(s.decide_on_copies(&request).1, []);
    s.assert_copies_begin("describe a", r#"closed "there" 1 b"" [] round 11 [4]"#);
}

#[test]
fn shared_notes_are_replaced_removed_and_bounded() {
    use CopyAction::{Claim, Describe, Round};
    let mut s = with_topics();
    s.share(Round, &[("x", "1"), ("y", "2")]).unwrap();
    s.share(Round, &[("x", ""), ("y", "3")]).unwrap();
    assert_eq!(s.share(Describe, &[("y", ""), ("x", "ignored")]).unwrap(), ["3", ""]);
    let (full, long) = ("v".repeat(COPY_NOTE_BYTES_MAX), "n".repeat(SHARED_NOTE_NAME_BYTES_MAX + 1));
    let too_full = format!("{full}v");
    for (action, note, words) in [
        (Claim, ("x", "1"), "Only describing"),
        (Round, ("y", "1"), "more than once"),
        (Round, ("", "1"), "The name of"),
        (Round, (&*long, "1"), "The name of"),
        (Round, ("x", &*too_full), "may have at most 1048576 bytes"),
    ] {
        assert!(s.share(action, &[("y", "4"), note]).unwrap_err().contains(words), "{words}");
    }
    let names: Vec<_> = (0..SHARED_NOTES_MAX).map(|number| number.to_string()).collect();
    let many: Vec<_> = names.iter().map(|name| (name.as_str(), "1")).collect();
    assert!(s.share(Round, &many).unwrap_err().contains("at most 256 shared notes"));
    let fitting = names.iter().take_while(|name| s.share(Round, &[(name.as_str(), &full)]).is_ok()).count();
    assert_eq!(fitting, SHARED_NOTES_BYTES_MAX / COPY_NOTE_BYTES_MAX - 1);
    assert_eq!(s.share(Describe, &[("y", "")]).unwrap(), ["3"]);
}

#[test]
fn a_sealed_topic_is_released_as_it_was_or_reclaimed() {
    let mut s = with_topics();
    s.check_copies(
        r#"> seal b
        closed "" 1 b"" [] sealed
        > release b
        open "" 1 b"" []
        > claim a
        closed "there" 1 b"" []
        > seal a
        POLICY_VIOLATION: The topic a is a copy of "there": only an open topic can be sealed.
        > reclaim a
        PRODUCER_FENCED: The topic a is not sealed.
        > round a time=10 ends=4,5 lacks=yes
        > open a ends=5,7 note=forks
        open "there" 1 b"forks" [5, 7] round 10 [4, 5] lacks
        > seal a
        closed "there" 2 b"forks" [5, 7] sealed round 10 [4, 5] lacks
        > claim a
        PRODUCER_FENCED: A failback has sealed the topic a: its epoch is 2.
        > open a epoch=2 ends=5,7
        PRODUCER_FENCED: A failback has sealed the topic a: its epoch is 2.
        > round a epoch=2 time=20
        PRODUCER_FENCED: A failback has sealed the topic a: its epoch is 2.
        > release a epoch=2
        open "there" 2 b"forks" [5, 7] round 10 [4, 5] lacks
        > show a
        None 5@4 7@4
        > seal a
        closed "there" 3 b"forks" [5, 7] sealed round 10 [4, 5] lacks
        > seal a
        closed "there" 4 b"forks" [5, 7] sealed round 10 [4, 5] lacks
        > reclaim a epoch=3 origin=new
        PRODUCER_FENCED: A failback has sealed the topic a: its epoch is 4.
        > reclaim a epoch=4 origin=new
        closed "new" 4 b"" [] failback
        > reclaim a epoch=4 origin=new
        closed "new" 4 b"" [] failback
        > show a
        Some(4) 0@6 0@6
        > reclaim a epoch=4 origin=other
        PRODUCER_FENCED: The topic a is not sealed.
        > release a epoch=4
        PRODUCER_FENCED: A failback has made a a copy of "new": it can only be opened.
        > claim a origin=new
        closed "new" 5 b"" [] failback
        > open a epoch=5 ends=8,9
        open "new" 5 b"" [8, 9] failback"#,
    );
}

#[test]
fn a_sealed_topic_is_replaced_in_one_decision_by_a_closed_one_like_it() {
    let mut s = with_topics();
    s.register(2, -1);
    let protected =
        with(with(topic("p", 2, 2), "ottla.deletion.protection", Some("true")), "retention.ms", Some("5"));
    let request = CreateTopicsRequest {
        topics: vec![protected],
        owner: Some("User:alice".into()),
        ..Default::default()
    };
    s.decide(|controller, context| controller.create_topics(&request, context));
    let like = |s: &Script| {
        let topic = s.image.topic_by_name("p").unwrap();
        let settings = s.image.config(&Resource::Topic("p".to_owned())).clone();
        (
            topic.id,
            topic.partitions.len(),
            (topic.owner.clone(), topic.partitions[0].replicas.len(), settings),
        )
    };
    let before = like(&s);
    s.assert_copies_begin("replace p partitions=3", "PRODUCER_FENCED: The topic p is not sealed.");
    s.run_copies("seal p");
    s.assert_copies_begin("replace p,a partitions=3", "PRODUCER_FENCED: The topic a is not sealed.");
    s.assert_copies_begin("replace p partitions=-1", "INVALID_PARTITIONS");
    s.assert_copies_begin("replace p partitions=2000000", "POLICY_VIOLATION");
    s.assert_copies_begin("replace p partitions=3 epoch=0", "PRODUCER_FENCED");
    s.assert_copies_begin(
        "replace p partitions=3 ends=7",
        "INVALID_REQUEST: The topic p has 2 partition(s), not 1",
    );
    assert_eq!(like(&s), before);
    s.check_copies("> replace p partitions=3 origin=new\nclosed \"new\" 1 b\"\" [] failback");
    let after = like(&s);
    assert!(after.0 != before.0 && s.image.is_protected("p"));
    assert_eq!((after.1, after.2), (3, before.2));
}
