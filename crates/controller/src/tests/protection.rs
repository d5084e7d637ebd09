//! Topics that are protected from deletion.

use ottla_cluster::config::keys::topic::OTTLA_DELETION_PROTECTION;

use super::*;

#[test]
fn a_protected_topic_is_deleted_only_after_that_is_lifted() {
    let mut s = Script::with_brokers(1, &[]);
    let compacted = with(topic("a", 1, 1), "cleanup.policy", Some("compact"));
    s.create(vec![with(compacted, OTTLA_DELETION_PROTECTION.name, Some(" True")), topic("b", 1, 1)], false);
    s.delete(&["a", "b"]);
    let topic_id = s.image().topic_by_name("a").unwrap().id;
    let topics = vec![DeleteTopicState { name: None, topic_id, ..Default::default() }];
    s.delete_as(&DeleteTopicsRequest { topics, ..DeleteTopicsRequest::default() });
    s.alter(2, "a", &[("cleanup.policy", 1, None)]);
    s.alter(2, "a", &[("segment.ms", 0, Some("5"))]);
    s.alter(2, "a", &[(OTTLA_DELETION_PROTECTION.name, 0, Some("false"))]);
    s.delete(&["a"]);
    let lift = "To lift that, run `ottla config set topic a ottla.deletion.protection=false`.";
    s.check(&format!(
        "a NONE
        b NONE
        a TOPIC_DELETION_DISABLED: The topic a is protected: it cannot be deleted. {lift}
        b NONE
        (by id) TOPIC_DELETION_DISABLED: The topic a is protected: it cannot be deleted. {lift}
        2 'a' POLICY_VIOLATION: The topic a is protected: cleanup.policy cannot gain delete. {lift}
        2 'a' NONE
        2 'a' NONE
        a NONE"
    ));
}

fn check_policy_refused(s: &mut Script, count: usize) {
    let text = std::mem::take(&mut s.text);
    let refusal = "POLICY_VIOLATION: The topic a is protected: cleanup.policy cannot";
    assert_eq!(text.matches(refusal).count(), count, "{text}");
}

#[test]
fn only_naming_the_protection_lifts_it() {
    let mut s = Script::with_brokers(1, &[]);
    s.create(vec![with(topic("a", 1, 1), OTTLA_DELETION_PROTECTION.name, Some("true"))], false);
    s.replace("a", &[("segment.ms", "5")]);
    s.check("a NONE\na NONE");
    assert!(s.image().is_protected("a"));
    s.replace("a", &[(OTTLA_DELETION_PROTECTION.name, "false")]);
    assert!(!s.image().is_protected("a"));
}

#[test]
fn the_compaction_of_a_protected_topic_does_not_end() {
    for policy in ["compact", "compact,delete"] {
        let mut s = Script::with_brokers(1, &[]);
        let compacted = with(topic("a", 1, 1), "cleanup.policy", Some(policy));
        s.create(vec![with(compacted, OTTLA_DELETION_PROTECTION.name, Some("true"))], false);
        for (operation, value) in [(0, Some("delete")), (0, Some("")), (1, None), (3, Some("compact"))] {
            s.alter(2, "a", &[("cleanup.policy", operation, value)]);
        }
        s.replace("a", &[]);
        check_policy_refused(&mut s, 5);
        s.replace("a", &[("cleanup.policy", "compact")]);
        s.check("a NONE");
        s.alter(2, "a", &[("cleanup.policy", 2, Some("delete"))]);
        check_policy_refused(&mut s, 1);
    }
}

#[test]
fn a_default_does_not_end_the_compaction_of_a_protected_topic() {
    for compacting in ["", "1"] {
        let mut s = Script::with_brokers(1, &[]);
        s.alter(4, compacting, &[("log.cleanup.policy", 0, Some("compact"))]);
        s.create(vec![with(topic("a", 1, 1), OTTLA_DELETION_PROTECTION.name, Some("true"))], false);
        s.alter(4, compacting, &[("log.cleanup.policy", 1, None)]);
        s.alter(4, "1", &[("log.cleanup.policy", 0, Some("compact,delete"))]);
        s.alter(2, "a", &[("cleanup.policy", 0, Some("delete"))]);
        check_policy_refused(&mut s, 3);
        s.alter(2, "a", &[("cleanup.policy", 0, Some("compact"))]);
        s.alter(2, "a", &[("cleanup.policy", 1, None)]);
        check_policy_refused(&mut s, 1);
        s.alter(4, compacting, &[("log.cleanup.policy", 1, None)]);
        s.check(&format!("4 '{compacting}' NONE"));
    }
}
