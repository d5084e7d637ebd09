//! The warnings for a topic `orders` that grows from 2 partitions to 4.

use ottla_protocol::generated::streams_group_describe::{Subtopology, TopicInfo};

use super::*;

fn grown(name: &str) -> GrownTopic {
    GrownTopic { name: name.to_owned(), partitions_before: 2, partitions_after: 4 }
}

fn counts(topics: &[(&str, i32)]) -> Counts {
    topics.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect()
}

/// Each as its name and the required count, with a question mark unless it is certain.
fn text(misfits: &[Misfit]) -> String {
    let words = misfits
        .iter()
        .map(|it| format!("{}={}{}", it.topic, it.required, if it.is_certain { "" } else { "?" }));
    Vec::from_iter(words).join(" ")
}

/// Repartitions `orders` and counts them. `declared` is the reported count of the repartition topic.
fn counting(declared: i32) -> Topology {
    let info =
        |name: &str, partitions| vec![TopicInfo { name: name.into(), partitions, ..Default::default() }];
    Topology::Described(vec![
        Subtopology {
            repartition_source_topics: info("app-repartition", declared),
            state_changelog_topics: info("app-changelog", 0),
            ..Default::default()
        },
        Subtopology {
            source_topics: vec!["orders".into()],
            repartition_sink_topics: vec!["app-repartition".into()],
            ..Default::default()
        },
    ])
}

fn inferred(sources: &[&str], counts: &Counts) -> Topology {
    let mut other = GroupListing::default();
    other.id = "app-eu".to_owned();
    let read = sources.iter().map(|it| (*it).to_owned()).collect();
    Topology::infer("app", &read, &[other], counts).unwrap()
}

#[test]
fn running_and_stopped_groups_of_the_topic_are_named_with_their_remedies() {
    let reader = |id: &str, topic: &str, has_members| Reader {
        id: id.to_owned(),
        topics: [topic.to_owned()].into(),
        kind: Kind::Consumer { has_members },
    };
    let readers = [
        reader("a", "orders", true),
        reader("b", "orders", true),
        reader("c", "users", true),
        reader("d", "orders", false),
    ];
    let [running, stopped] = &of_readers(&grown("orders"), &[], &readers, &Counts::new())[..] else {
        panic!()
    };
    assert!(running.starts_with("Groups a and b may skip"), "{running}");
    assert!(
        stopped.contains("`ottla group reset d --topic orders --partitions 2-3 --to beginning`"),
        "{stopped}"
    );
}

#[test]
fn the_count_of_a_source_reaches_changelogs_through_repartition_topics() {
    let before = counts(&[("orders", 2), ("app-repartition", 2), ("app-changelog", 2)]);
    assert_eq!(
        text(&counting(2).misfits_after(&before, &[grown("orders")])),
        "app-changelog=4 app-repartition=4"
    );
    assert_eq!(text(&counting(2).misfits_after(&before, &[grown("app-changelog")])), "app-changelog=2");
    let all = ["orders", "app-repartition", "app-changelog"].map(grown);
    assert_eq!(text(&counting(2).misfits_after(&before, &all)), "");
    let after = counts(&[("orders", 4), ("app-repartition", 2), ("app-changelog", 2)]);
    assert_eq!(text(&counting(0).misfits_now(&after, &|_| (0, false))), "app-changelog=4 app-repartition=4");
}

#[test]
fn a_repartition_topic_with_a_fixed_count_still_fits() {
    let before = counts(&[("orders", 2), ("app-repartition", 3), ("app-changelog", 3)]);
    assert_eq!(text(&counting(3).misfits_after(&before, &[grown("orders")])), "");
    assert_eq!(text(&counting(3).misfits_now(&before, &|_| (0, false))), "");
}

#[test]
fn internal_topics_of_a_classic_application_are_recognized_by_name_and_count() {
    let before = counts(&[
        ("orders", 2),
        ("users", 2),
        ("app-a-changelog", 2),
        ("app-b-repartition", 3),
        ("app-eu-a-changelog", 2),
    ]);
    let after = |sources| text(&inferred(sources, &before).misfits_after(&before, &[grown("orders")]));
    assert_eq!(after(&["orders"]), "app-a-changelog=4");
    assert_eq!(after(&["orders", "users"]), "app-a-changelog=4?");
    assert_eq!(after(&["users"]), "");
}

#[test]
fn a_classic_application_that_has_had_all_partitions_fits() {
    let now = counts(&[("orders", 4), ("app-a-repartition", 2)]);
    let misfits = |used: (i32, bool)| text(&inferred(&["orders"], &now).misfits_now(&now, &|_| used));
    assert_eq!(misfits((2, true)), "app-a-repartition=4");
    assert_eq!(misfits((1, false)), "app-a-repartition=4?");
    assert_eq!(misfits((4, true)), "");
}

#[test]
fn a_long_list_of_names_is_cut() {
    assert_eq!(named("group", &["a"]), "group a");
    assert!(named("partition", &Vec::from_iter(0..13)).ends_with("8, 9 and 3 more"));
}
