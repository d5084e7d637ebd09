//! The rules on constructed histories.

use std::sync::Arc;

use ottla_client_sdk::{Cause, GroupMember};

use super::*;
use crate::lag::Readable;
use crate::why::Finding;
use crate::why::shapes::tests::{draw, history};
use crate::why::stuck::Status;

/// A level, or all that was counted, up to a second.
type At = fn(i64) -> i64;

/// A group `my group` that reads topic `t`.
struct Scene {
    history: History,
    group: DescribedGroup,
    consumed: Vec<ConsumedPartition>,
}

impl Scene {
    /// With one member throughout.
    fn of(seconds: i64) -> Scene {
        let mut group = DescribedGroup::default();
        (group.id, group.members) = ("my group".to_owned(), vec![GroupMember::default()]);
        Scene { history: history(seconds), group, consumed: Vec::new() }.group(Measure::Members, |_| 1)
    }

    fn group(mut self, measure: Measure, at: At) -> Scene {
        draw(&mut self.history, &Subject::Group(self.group.id.clone()), measure, at);
        if measure == Measure::Members && at(self.history.now_ms() / 1000) == 0 {
            self.group.members.clear();
        }
        self
    }

    /// Adds a partition. Each record is sent at once, and each change of the offset is a commit.
    fn partition(mut self, end: At, committed: At) -> Scene {
        let now_s = self.history.now_ms() / 1000;
        self.consumed.push(ConsumedPartition {
            place: TopicPartition::new("t", self.consumed.len() as i32),
            committed: Some(committed(now_s)),
            share_lag: None,
            end: Some(end(now_s)),
            log_end: Some(end(now_s)),
            member: self.group.members.first().cloned().map(Arc::new),
            lag_ms: None,
            readable: Default::default(),
        });
        let changes = move |s: i64| (1..=s / 5).map(move |n| committed(n * 5) - committed(n * 5 - 5));
        self.with(Measure::LogStart, |_| 0)
            .with(Measure::LogEnd, end)
            .with(Measure::RecordsIn, end)
            .with(Measure::RecordsOut, end)
            .with(Measure::Committed, committed)
            .with(Measure::Commits, |s| changes(s).filter(|by| *by != 0).count() as i64)
            .with(Measure::Advanced, |s| changes(s).map(|by| by.max(0)).sum())
            .with(Measure::Rewound, |s| changes(s).map(|by| (-by).max(0)).sum())
    }

    /// Replaces a curve of the last partition.
    fn with(mut self, measure: Measure, at: impl Fn(i64) -> i64) -> Scene {
        let place = self.consumed.last().unwrap().place.clone();
        let subject = match measure {
            Measure::Committed | Measure::Commits | Measure::Advanced | Measure::Rewound => {
                Subject::GroupPartition(self.group.id.clone(), place)
            }
            _ => Subject::Partition(place),
        };
        draw(&mut self.history, &subject, measure, at);
        self
    }

    fn course(&self, retention_ms: Option<i64>) -> Course {
        let mut course = Course::new(&self.group, &self.consumed, &self.history, &self.history);
        course.retention.insert("t".to_owned(), Retention { ms: retention_ms, ..Retention::default() });
        course.count_readers(&self.history);
        course
    }

    /// `words` are in the findings.
    #[track_caller]
    fn check(&self, causes: &[&str], words: &[&str]) {
        check(&self.course(None), Vec::new(), causes, words);
    }
}

#[track_caller]
fn check(course: &Course, mut found: Vec<Finding>, causes: &[&str], words: &[&str]) {
    course.revise(&mut found);
    let all = format!("{found:#?}");
    assert_eq!(Vec::from_iter(found.iter().map(|it| it.cause.name())), causes, "{all}");
    words.iter().for_each(|word| assert!(all.contains(word), "{word}: {all}"));
}

fn finding(cause: Cause) -> Finding {
    Finding::new(cause, String::new(), Vec::new(), String::new())
}

const STEADY: At = |s| 10 * s;
const AT_5: At = |s| s.min(5);

/// The consumer commits offset 5 every second.
fn retrying() -> Scene {
    Scene::of(120).partition(STEADY, AT_5).with(Measure::Commits, |s| s)
}

#[test]
fn skipping_is_offered_only_with_evidence_against_the_record() {
    let offers = |scene: Scene, mut found: Vec<Finding>| {
        scene.course(None).revise(&mut found);
        let finding = found.iter().find(|it| it.cause == Cause::StandsStill).expect("the group is stuck");
        assert_eq!(finding.record.is_some(), finding.remedy.contains("group reset"));
        finding.record.is_some()
    };
    let silent = || Scene::of(400).partition(STEADY, AT_5);
    let crashing = || silent().group(Measure::Joins, |s| s / 4).group(Measure::Leaves, |s| s / 4);
    assert!(offers(retrying(), Vec::new()) && offers(crashing(), Vec::new()));
    assert!(!offers(silent(), Vec::new()));
    assert!(!offers(crashing().with(Measure::RecordsOut, AT_5), Vec::new()), "it crashes before it fetches");
    assert!(!offers(retrying(), vec![finding(Cause::TooFewReplicas).hint()]));
    for cause in [Cause::TopicDenied, Cause::TopicMissing, Cause::ClientErrors] {
        assert!(!offers(crashing(), vec![finding(cause).about("output").hint()]), "{cause}");
    }
}

#[test]
fn a_disconnected_member_or_the_cluster_explains_a_standstill() {
    let mut disconnected = finding(Cause::MemberDisconnected);
    disconnected.member_id = Some(String::new());
    check(&retrying().course(None), vec![disconnected], &["member-disconnected"], &[]);
    check(&retrying().course(None), vec![finding(Cause::TooFewReplicas)], &["too-few-replicas"], &[]);
}

#[test]
fn commits_of_the_same_offset_are_no_progress() {
    let scene = retrying();
    scene.check(
        &["stands-still"],
        &[
            "at offset 5 of t-0 (115 s, 115 commits of the same offset)",
            "`ottla consume t --partitions 0 --from 5 --count 1 --output json`",
            "`ottla group reset 'my group' --topic t --partitions 0 --to 6`",
        ],
    );
    let course = scene.course(None);
    assert_eq!(course.tracks[0].advanced_ms(), Some(5000));
    check(&course, vec![finding(Cause::TopicDenied)], &["topic-denied"], &[]);
}

#[test]
fn a_crash_loop_is_found_with_and_without_members() {
    for members in [(|_| 0) as At, |s| i64::from(s % 10 == 0)] {
        let scene = Scene::of(400).group(Measure::Members, members).partition(STEADY, AT_5);
        let course = scene.group(Measure::Joins, |s| s / 4).group(Measure::Leaves, |s| s / 4).course(None);
        let found = vec![finding(Cause::NobodyReads)];
        check(&course, found, &["stands-still"], &["at offset 5 of t-0 (6 min, 99 restarts)"]);
        assert_eq!(course.stuck_reason().unwrap(), "at offset 5 of t-0 (6 min, 99 restarts)");
    }
    let scene = Scene::of(120).group(Measure::Members, |_| 0);
    let scene = scene.group(Measure::Joins, |s| s / 4).group(Measure::Leaves, |s| s / 4);
    scene.check(&["restarts-without-commit"], &["30 restarts"]);
}

#[test]
fn one_partition_stands_unless_it_waits_for_its_turn() {
    let scene = |other: At| Scene::of(120).partition(STEADY, AT_5).partition(|s| 9000 + s, other);
    scene(|s| 9000 + s).check(&["stands-still"], &["advanced in 1 other partition"]);
    scene(|s| 50 * s).check(&[], &[]);
    Scene::of(120).partition(|_| 90, |_| 5).check(&["stands-still"], &["(at least 115 s)"]);
    Scene::of(60).partition(STEADY, AT_5).check(&[], &[]);
}

#[test]
fn a_lag_that_grows_is_a_finding_and_one_that_sinks_has_an_end() {
    Scene::of(120)
        .partition(STEADY, |s| s)
        .check(&["falls-behind"], &["reads 1 records/s while 10 records/s are"]);
    let many = (0..20).fold(Scene::of(120), |scene, _| scene.partition(STEADY, STEADY));
    many.partition(STEADY, |s| 5 * s)
        .check(&["falls-behind"], &["in t-20 it reads 5", "other partitions keep up"]);
    let hot = Scene::of(120).partition(|s| 100 * s, STEADY).partition(|s| s, |s| s).partition(|s| s, |s| s);
    hot.check(&["falls-behind"], &["t-0 gets 98 %"]);

    let catching_up =
        Scene::of(120).partition(|s| 6000 + 10 * s, |s| 30 * s).with(Measure::RecordsOut, |s| 30 * s);
    catching_up.check(&[], &[]);
    assert_eq!(catching_up.course(None).catch_up_ms(), Some(180_000));
    let mut with_unread_partition = catching_up.partition(|_| 2000, |_| 0);
    with_unread_partition.consumed[1].committed = None;
    assert_eq!(with_unread_partition.course(None).catch_up_ms(), Some(280_000));
}

#[test]
fn an_offset_jumps() {
    let back = Scene::of(120).partition(STEADY, |s| if (60..70).contains(&s) { 0 } else { 10 * s });
    back.check(&["offset-rewound"], &["back by 550 from about offset 550, 60 s ago"]);
    Scene::of(120)
        .partition(STEADY, |s| if s % 10 == 0 { 10 * s } else { s })
        .check(&["offset-goes-back"], &[]);

    let skipping = || Scene::of(120).partition(STEADY, |s| if s < 80 { 10 * s.min(20) } else { 10 * s });
    skipping().check(&[], &[]);
    let unsent = || skipping().with(Measure::RecordsOut, |s| 10 * (s.min(20) + (s - 80).max(0)));
    unsent().check(&["records-skipped"], &["from offset 200 to 800", "--to 200`"]);
    unsent()
        .with(Measure::LogStart, |s| if s < 70 { 0 } else { 600 })
        .check(&["overtaken-by-retention"], &[]);
    let mut compacted = unsent().course(None);
    compacted.retention.values_mut().for_each(|it| it.is_compacted = true);
    check(&compacted, Vec::new(), &[], &[]);
}

#[test]
fn retention_is_about_to_overtake() {
    let slow = || Scene::of(120).partition(STEADY, |s| 5 * s);
    check(
        &slow().course(Some(600_000)),
        Vec::new(),
        &["falls-behind", "retention-nears"],
        &["in about 18 min"],
    );
    check(&slow().course(Some(86_400_000)), Vec::new(), &["falls-behind"], &[]);
    let by_size = Scene::of(120).partition(|s| 9000 + 10 * s, |s| 5000 + 5 * s);
    by_size
        .with(Measure::LogStart, |s| s / 30 * 300)
        .check(&["falls-behind", "retention-nears"], &["in about 14 min"]);
}

#[test]
fn a_share_group_gets_its_records_again() {
    let mut scene = Scene::of(120).partition(STEADY, STEADY);
    scene.group.group_type = GroupType::Share;
    scene.check(&[], &[]);
    scene.with(Measure::RecordsOut, |s| 50 * s).check(&["redelivered"], &["sent 4,500 records"]);
}

/// Each is looked at every 25 s for ten minutes.
#[test]
fn healthy_groups_never_have_a_finding() {
    type Load = fn(Scene) -> Scene;
    let loads: [(&str, Load); 8] = [
        ("steady", |it| it.partition(STEADY, |s| 10 * (s - 5).max(0))),
        ("commits each minute", |it| it.partition(STEADY, |s| s / 60 * 600)),
        ("bursts", |it| {
            it.partition(|s| (s / 120 + 1) * 1000, |s| s / 120 * 1000 + (s % 120 * 10).min(1000))
        }),
        ("rare records", |it| {
            it.partition(|s| s / 200, |s| (s - 5).max(0) / 200).with(Measure::Commits, |s| s / 5)
        }),
        ("a marker", |it| {
            it.partition(|s| s.min(10) / 10 * 8, |s| s.min(10) / 10 * 7)
                .with(Measure::RecordsIn, |s| s.min(10) / 10 * 7)
        }),
        ("long transactions", |it| {
            let mut it = it
                .partition(|s| 10 * s + s / 180, |s| (s - 5).max(0) / 180 * 1801)
                .with(Measure::RecordsIn, STEADY);
            it.consumed[0].end = Some(it.history.now_ms() / 180_000 * 1801);
            it
        }),
        ("flink", |it| {
            it.group(Measure::Members, |_| 0).partition(STEADY, |s| (s / 180 * 1800 - 200).max(0))
        }),
        ("a batch job", |it| {
            it.group(Measure::Members, |s| i64::from(s % 200 < 15))
                .group(Measure::Joins, |s| (s + 200) / 200)
                .group(Measure::Leaves, |s| (s + 185) / 200)
                .partition(STEADY, |s| (s - 10).max(0) / 200 * 2000)
        }),
    ];
    for (name, load) in loads {
        for seconds in (5..650).step_by(25) {
            let mut found = Vec::new();
            load(Scene::of(seconds)).course(Some(3_600_000)).revise(&mut found);
            assert_eq!(found, [], "{name} after {seconds} s");
        }
    }
}

#[test]
fn nobody_is_missed_while_a_program_without_members_keeps_its_rhythm() {
    let flink = |seconds| {
        Scene::of(seconds).group(Measure::Members, |_| 0).partition(STEADY, |s| s.min(540) / 180 * 1800)
    };
    check(&flink(700).course(None), vec![finding(Cause::NobodyReads)], &[], &[]);
    check(&flink(1000).course(None), vec![finding(Cause::NobodyReads)], &["nobody-reads"], &[]);
}

#[test]
fn restarts_of_workers_and_old_offsets_of_other_topics_are_no_findings() {
    let restarting =
        |scene: Scene| scene.group(Measure::Joins, |s| s / 40).group(Measure::Leaves, |s| s / 40);
    let mut workers = restarting(Scene::of(200));
    workers.check(&["restarts-without-commit"], &[]);
    assert_eq!(workers.course(None).stuck_reason(), None);
    workers.group.protocol_type = "connect".to_owned();
    workers.check(&[], &[]);

    let mut scene = restarting(Scene::of(200)).partition(STEADY, |_| 0).partition(STEADY, STEADY);
    scene.consumed[0].member = None;
    assert!(scene.course(None).stuck_reason().is_some(), "it is a partition of the topic that is read");
    let mut course = scene.course(None);
    course.tracks[0].place = TopicPartition::new("old", 0);
    assert_eq!(course.stuck_reason(), None);
}

#[test]
fn a_few_offsets_from_before_the_history_may_be_markers() {
    let quiet = |end: At| {
        let scene = Scene::of(400).partition(end, |_| 5).with(Measure::RecordsIn, |_| 0);
        scene.with(Measure::Commits, |s| s / 10).course(None).stuck_reason()
    };
    assert!(quiet(|_| 9).is_none() && quiet(|_| 500).is_some());
}

#[test]
fn an_examined_log_decides_whether_a_group_is_stuck_at_any_age() {
    for seconds in [120, 400, 3600] {
        let status = |end: At, readable| {
            let mut scene = Scene::of(seconds).partition(end, |_| 5);
            scene.consumed[0].readable = readable;
            scene.course(None).status()
        };
        let (unknown, many): (_, At) = (Readable::default(), |s| if s < 10 { 5 } else { 500 });
        assert!(status(|_| 6, Readable { one_at: Some(5), ..unknown }).stuck_reason().is_some());
        assert!(status(many, unknown).stuck_reason().is_some());
        assert_eq!(status(many, Readable { none_from: Some(5), ..unknown }), Status::Normal);
        assert_eq!(status(many, Readable { start: 500, ..unknown }), Status::Normal);
    }
}

#[test]
fn a_marker_in_the_first_interval_of_the_history_is_not_an_unread_record() {
    let scene = Scene::of(120).partition(|s| s.min(1) * 11, |s| s.min(1) * 10);
    scene.with(Measure::RecordsIn, |s| s.min(1) * 10).check(&[], &[]);
}

#[test]
fn the_status_and_the_record_follow_the_findings() {
    assert_eq!(Scene::of(120).partition(STEADY, |s| s).course(None).status(), Status::FallingBehind);
    let mut found = Vec::new();
    retrying().course(None).revise(&mut found);
    assert_eq!(found[0].record, Some((TopicPartition::new("t", 0), 5)));
}

#[test]
fn the_commands_skip_the_first_unread_record_and_not_a_marker_before_it() {
    let mut course = retrying().course(None);
    check(&course, Vec::new(), &["stands-still"], &["raise --to", "--to 6`"]);
    course.tracks[0].first_unread = Some(9);
    check(
        &course,
        Vec::new(),
        &["stands-still"],
        &["stuck at offset 5", "record at offset 9", "--from 9 ", "--to 10`"],
    );
}

#[test]
fn a_standstill_is_unverified_if_the_examination_did_not_finish() {
    let mut scene = Scene::of(120).partition(STEADY, AT_5);
    scene.consumed[0].readable.is_attempted = true;
    assert!(scene.course(None).is_unverified());
    scene.check(&["stands-still"], &["unless only aborted records remain", "checked completely"]);
    scene.consumed[0].readable.one_at = Some(7);
    assert!(!scene.course(None).is_unverified());
}

#[test]
fn a_standstill_from_before_a_change_of_leader_or_coordinator_is_a_lower_bound() {
    let place = TopicPartition::new("t", 0);
    for moved in [Subject::Partition(place.clone()), Subject::GroupPartition("my group".to_owned(), place)] {
        let mut scene = Scene::of(540).partition(STEADY, AT_5).with(Measure::Commits, |s| s);
        scene.history.series.get_mut(&moved).unwrap().since_ms = 400_000;
        scene.check(&["stands-still"], &["(at least 2 min"]);
    }
}

#[test]
fn a_group_with_an_old_backlog_is_undecided_just_after_a_failover() {
    for moved in [Subject::Partition(TopicPartition::new("t", 0)), Subject::Group("my group".to_owned())] {
        let is_undecided = |committed: At, since_ms| {
            let mut scene = Scene::of(540).partition(STEADY, committed);
            scene.history.series.get_mut(&moved).unwrap().since_ms = since_ms;
            scene.course(None).is_undecided()
        };
        assert!(is_undecided(AT_5, 520_000) && !is_undecided(AT_5, 400_000));
        assert!(!is_undecided(|s| 10 * (s - 5).max(0), 520_000));
    }
    assert!(!Scene::of(20).partition(STEADY, AT_5).course(None).is_undecided());
}

#[test]
fn a_topic_without_commits_is_stuck_only_if_the_group_is() {
    let course = |topic: &str, input: At| {
        let mut scene = Scene::of(400).partition(input, input);
        let place = TopicPartition::new(topic, 0);
        for (measure, at) in
            [(Measure::LogStart, (|_| 0) as At), (Measure::LogEnd, STEADY), (Measure::RecordsIn, STEADY)]
        {
            draw(&mut scene.history, &Subject::Partition(place.clone()), measure, at);
        }
        let end = Some(STEADY(400));
        scene.consumed.push(ConsumedPartition {
            place,
            committed: None,
            end,
            log_end: end,
            ..scene.consumed[0].clone()
        });
        scene.course(None)
    };
    assert_eq!(course("u", STEADY).status(), Status::Normal);
    assert_eq!(course("my group-counts-changelog", AT_5).status(), Status::Normal);
    let mut found = Vec::new();
    course("u", AT_5).revise(&mut found);
    assert!(found[0].text.contains("stuck without a committed offset in u-0"), "{found:?}");
    assert!(found[0].record.is_none() && !found[0].remedy.contains("skip"), "{found:?}");
}

#[test]
fn a_long_commit_interval_applies_to_all_partitions_and_members() {
    let scene = |seconds, busy: At, committed: At| {
        Scene::of(seconds).partition(busy, committed).partition(|s| if s < 910 { 5 } else { 6 }, |_| 5)
    };
    let rarely: At = |s| s / 300 * 3000;
    check(&scene(1190, STEADY, rarely).course(None), vec![finding(Cause::NotCommitting)], &[], &[]);
    scene(1600, STEADY, rarely).check(&["stands-still"], &["offset 5 of t-1"]);
    // This group commits at once, but rarely gets records.
    scene(1190, rarely, rarely).check(&["stands-still"], &["offset 5 of t-1"]);
}

fn with_due_record(scene: &Scene, due_s: i64) -> Course {
    let mut course = scene.course(None);
    course.tracks[0].due_ms = Some(due_s * 1000);
    course
}

#[test]
fn a_retry_topic_is_stuck_only_after_its_record_is_due() {
    let scene = Scene::of(600).partition(STEADY, AT_5);
    for due_s in [3600, 600, 520] {
        check(&with_due_record(&scene, due_s), Vec::new(), &[], &[]);
        assert_eq!(with_due_record(&scene, due_s).status(), Status::Normal);
    }
    check(&with_due_record(&scene, 420), Vec::new(), &["stands-still"], &["at offset 5 of t-0 (3 min)"]);
}

#[test]
fn a_retry_topic_falls_behind_only_if_its_records_are_overdue() {
    let scene = Scene::of(120).partition(STEADY, |s| s);
    assert_eq!(with_due_record(&scene, 115).status(), Status::Normal);
    assert_eq!(with_due_record(&scene, 60).status(), Status::FallingBehind);
}
