//! Closing topics for a copy, and opening them.

mod standby;
mod upkeep;

use ottla_cluster::copy_action::CopyAction;
use ottla_cluster::limits::{
    COPIES_PER_REQUEST_MAX, COPY_END_MAX, COPY_NOTE_BYTES_MAX, COPY_ORIGIN_BYTES_MAX,
};
use ottla_cluster::topic_name::OFFSETS_TOPIC;
use ottla_protocol::copies::{Problem, ProblemKind, group_hash};
use ottla_protocol::generated::alter_copies::{AlterCopiesRequest, AlterCopiesResponse, WantedCopy};
use ottla_test_support::script::{Words, compare};

use super::*;

/// A cluster with the topics a, of two partitions, and b.
fn with_topics() -> Script {
    let mut script = Script::with_brokers(1, &[("offsets.topic.num.partitions", "1")]);
    script.create(vec![topic("a", 2, 1), topic("b", 1, 1)], false);
    script.check("a NONE\nb NONE");
    script
}

impl Script {
    fn alter_copies(&mut self, action: i8, topics: Vec<WantedCopy>) -> AlterCopiesResponse {
        self.decide_on_copies(&AlterCopiesRequest { action, topics, ..Default::default() }).0
    }

    /// Also checks that a snapshot has the result, and that both kinds of delta show the same change.
    fn decide_on_copies(
        &mut self,
        request: &AlterCopiesRequest,
    ) -> (AlterCopiesResponse, Vec<MetadataRecord>) {
        let (before, mut records) = (self.image.clone(), Vec::new());
        let response = self.decide(|controller, context| {
            let outcome = controller.alter_copies(request, context);
            records.clone_from(&outcome.records);
            outcome
        });
        assert!(response.error_code == 0 || (records.is_empty() && response.topics.is_empty()));
        let (mut image, mut delta) = (before.clone(), MetadataDelta::default());
        records.iter().for_each(|record| image.apply(record, &mut delta).unwrap());
        // A topic that replaces another one gets the same settings again.
        delta.configs_changed.retain(|resource| before.config(resource) != image.config(resource));
        assert_eq!(delta, MetadataDelta::between(&before, &image));
        if [CopyAction::Round, CopyAction::Report, CopyAction::Heartbeat]
            .map(|it| it as i8)
            .contains(&request.action)
        {
            assert!(delta.is_empty());
        } else if request.action == CopyAction::Discard as i8 {
            assert_eq!(delta.is_empty(), records.is_empty());
        } else {
            assert_eq!(delta.partitions_changed.is_empty(), records.is_empty());
        }
        self.assert_snapshot_is_equal();
        (response, records)
    }

    fn assert_snapshot_is_equal(&self) {
        let mut loaded = MetadataImage::default();
        for record in self.image.to_records() {
            let record = MetadataRecord::decode(record.encode().unwrap()).unwrap();
            loaded.apply(&record, &mut MetadataDelta::default()).unwrap();
        }
        loaded.set_index(self.image.index());
        assert!(loaded == self.image);
    }

    /// `open a,b epoch=1 ends=5,6`, where all topics get the same fields. `show` has the leader epochs and marks of a topic.
    fn run_copies(&mut self, event: &str) -> Vec<String> {
        let (verb, words) = Words::parse(event);
        let action = match verb {
            "describe" => CopyAction::Describe,
            "claim" => CopyAction::Claim,
            "note" => CopyAction::Note,
            "open" => CopyAction::Open,
            "release" => CopyAction::Release,
            "round" => CopyAction::Round,
            "seal" => CopyAction::Seal,
            "reclaim" => CopyAction::Reclaim,
            "replace" => CopyAction::Replace,
            "heartbeat" => CopyAction::Heartbeat,
            "configure" => CopyAction::Configure,
            "discard" => CopyAction::Discard,
            "report" => CopyAction::Report,
            "show" => {
                let topic = self.image.topic_by_name(words.subject).unwrap();
                let partitions =
                    topic.partitions().map(|(n, p)| format!(" {}@{}", topic.copy_end(n), p.leader_epoch));
                return vec![format!("{:?}{}", topic.copy_epoch(), partitions.collect::<String>())];
            }
            other => panic!("no such event: {other}"),
        };
        let wanted = words.subject.split(',').map(|name| WantedCopy {
            topic_id: self.image.topic_by_name(name).map_or(Uuid([9; 16]), |topic| topic.id),
            origin: words.text("origin").unwrap_or("there").into(),
            copy_epoch: words.number("epoch", 1),
            note: words.text("note").unwrap_or_default().to_owned().into(),
            end_offsets: words.list("ends", ',').map(|end| end.parse().unwrap()).collect(),
            round_time_ms: words.number("time", -1),
            may_lack_tombstones: words.text("lacks").is_some(),
            partitions: words.number("partitions", 0),
            holder: words.number("holder", 0),
            pending_groups: words.list("groups", ',').map(group_hash).collect(),
            problems: words
                .list("problems", ',')
                .map(|topic| (&Problem::new(topic, ProblemKind::Conflict, "", 0)).into())
                .collect(),
            ..WantedCopy::default()
        });
        let response = self.alter_copies(action as i8, wanted.collect());
        if let Some(text) = &response.error_message {
            return vec![format!("{}: {text}", ErrorCode::from_code(response.error_code).unwrap().name())];
        }
        let copies = response.topics.iter().map(|copy| {
            let (state, note) = (if copy.closed { "closed" } else { "open" }, &copy.note);
            let round = format!(" round {} {:?}", copy.round_time_ms, copy.round_offsets);
            let has_round = copy.round_time_ms >= 0 || !copy.round_offsets.is_empty();
            let more = [
                (copy.sealed, " sealed"),
                (copy.is_failback, " failback"),
                (has_round, &round),
                (copy.may_lack_tombstones, " lacks"),
            ];
            let more: String = more.into_iter().filter_map(|(is_so, text)| is_so.then_some(text)).collect();
            format!(
                "{state} {:?} {} {note:?} {:?}{more}",
                copy.origin.as_str(),
                copy.copy_epoch,
                copy.end_offsets
            )
        });
        copies.collect()
    }

    #[track_caller]
    fn check_copies(&mut self, text: &str) {
        compare(text, |event| self.run_copies(event));
    }

    #[track_caller]
    fn assert_copies_begin(&mut self, event: &str, start: &str) {
        let told = self.run_copies(event).remove(0);
        assert!(told.starts_with(start), "{}", &told[..told.len().min(200)]);
    }
}

#[test]
fn a_topic_is_closed_taken_over_and_opened_once() {
    let mut s = with_topics();
    s.check_copies(
        r#"> describe a
        open "" 0 b"" []
        > open a epoch=0 ends=0,0
        PRODUCER_FENCED: The topic a is not closed for a copy.
        > claim a
        closed "there" 1 b"" []
        > note a note=cuts
        closed "there" 1 b"cuts" []
        > claim a origin=elsewhere
        POLICY_VIOLATION: The topic a is a copy of "there", not of "elsewhere".
        > claim b,a
        closed "there" 1 b"" []
        closed "there" 2 b"cuts" []
        > show a
        Some(2) 0@1 0@1
        > note a note=late
        PRODUCER_FENCED: Another run has taken over the copy into a: its epoch is 2.
        > open a ends=5,7
        PRODUCER_FENCED: Another run has taken over the copy into a: its epoch is 2.
        > release a
        PRODUCER_FENCED: Another run has taken over the copy into a: its epoch is 2.
        > open a epoch=2 ends=5,7
        open "there" 2 b"" [5, 7]
        > open a epoch=2 ends=5,7
        open "there" 2 b"" [5, 7]
        > show a
        None 5@2 7@2
        > open a epoch=2 ends=5,8
        INVALID_REQUEST: The topic a has been opened with other end offsets.
        > open a ends=5,7
        PRODUCER_FENCED: The copy into a is finished, and the topic is open.
        > claim a
        PRODUCER_FENCED: The copy into a is finished, and the topic is open.
        > note a epoch=2
        PRODUCER_FENCED: The copy into a is finished, and the topic is open.
        > release a epoch=2
        PRODUCER_FENCED: The copy into a is finished, and the topic is open."#,
    );
    s.grow("a", 3, None);
    s.check_copies(
        r#"> open a epoch=2 ends=5,7
        open "there" 2 b"" [5, 7]
        > show a
        None 5@2 7@2 0@0"#,
    );
}

#[test]
fn epochs_keep_rising_after_a_release() {
    with_topics().check_copies(
        r#"> claim b
        closed "there" 1 b"" []
        > note b note=cuts
        closed "there" 1 b"cuts" []
        > release b
        open "" 1 b"" []
        > release b
        open "" 1 b"" []
        > open b ends=3
        PRODUCER_FENCED: The topic b is not closed for a copy.
        > show b
        None 0@1
        > claim b origin=elsewhere
        closed "elsewhere" 2 b"" []
        > release b
        PRODUCER_FENCED: Another run has taken over the copy into b: its epoch is 2."#,
    );
}

#[test]
fn one_wrong_topic_keeps_all_as_they_are() {
    let mut s = with_topics();
    let request = AutoCreateTopicsRequest { names: vec![OFFSETS_TOPIC.into()], ..Default::default() };
    s.decide(|controller, context| controller.auto_create_topics(&request, context));
    s.assert_copies_begin("claim a,missing", "UNKNOWN_TOPIC_ID");
    s.assert_copies_begin("claim a,b,a", "INVALID_REQUEST: The request names the topic");
    s.assert_copies_begin("claim a,__consumer_offsets", "INVALID_REQUEST: __consumer_offsets is internal");
    for origin in [String::new(), "x".repeat(COPY_ORIGIN_BYTES_MAX + 1)] {
        s.assert_copies_begin(&format!("claim a origin={origin}"), "INVALID_REQUEST: The origin of a");
    }
    assert_eq!(s.alter_copies(13, Vec::new()).error_message, Some("Unknown action 13.".into()));
    s.assert_copies_begin("claim a,b", "closed \"there\" 1");
    s.assert_copies_begin("open a,b ends=1,2", "INVALID_REQUEST: The topic b has 1 partition(s), but 2 end");
    for end in [-1, COPY_END_MAX + 1] {
        s.assert_copies_begin(&format!("open b ends={end}"), "INVALID_REQUEST: The end offsets of b must");
    }
    s.check_copies("> show a\nSome(1) 0@1 0@1");
}

#[test]
fn copies_take_room_until_their_topic_is_deleted_and_open_without_any() {
    let mut s = with_topics();
    s.run_copies("claim a");
    s.settings.settings_bytes_max = s.image.usage().total().settings_bytes + 4;
    s.assert_copies_begin("note a note=four", "closed");
    s.assert_copies_begin("note a note=five!", "POLICY_VIOLATION: The cluster may have at most");
    s.assert_copies_begin("claim b", "POLICY_VIOLATION: The cluster may have at most");
    s.assert_copies_begin("claim a", "closed \"there\" 2");
    s.assert_copies_begin("open a epoch=2 ends=1,2", "open");
    s.delete(&["a"]);
    assert_eq!(s.image.usage().total().settings_bytes, 0);
    s.assert_snapshot_is_equal();
    s.create(vec![topic("a", 1, 1)], false);
    s.assert_copies_begin("describe a", "open \"\" 0");
}

#[test]
fn notes_requests_and_responses_are_bounded() {
    let mut s = with_topics();
    let names: Vec<String> = (0..8).map(|n| format!("t{n}")).collect();
    s.create(names.iter().map(|name| topic(name, 1, 1)).collect(), false);
    let (all, some, note) = (names.join(","), names[1..].join(","), "x".repeat(COPY_NOTE_BYTES_MAX));
    s.run_copies(&format!("claim {all}"));
    s.assert_copies_begin(&format!("note t0 note={note}x"), "INVALID_REQUEST: The note of t0");
    s.assert_copies_begin(&format!("note {all} note={note}"), "MESSAGE_TOO_LARGE");
    let noted = |s: &mut Script, names: &str| {
        let wanted = names.split(',').map(|name| WantedCopy {
            topic_id: s.image.topic_by_name(name).unwrap().id,
            copy_epoch: 1,
            note: note.clone().into(),
            ..WantedCopy::default()
        });
        s.alter_copies(CopyAction::Note as i8, wanted.collect()).error_code
    };
    assert_eq!((noted(&mut s, "t0"), noted(&mut s, &some)), (0, 0));
    s.assert_copies_begin(&format!("describe {all}"), "MESSAGE_TOO_LARGE");
    s.assert_copies_begin(&format!("open {all} ends=1"), "open");
    let many = vec![WantedCopy::default(); COPIES_PER_REQUEST_MAX + 1];
    assert_eq!(
        s.alter_copies(CopyAction::Describe as i8, many).error_code,
        ErrorCode::MessageTooLarge.code()
    );
}
