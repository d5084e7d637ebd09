//! Differences in access control, a source that loses its data, and more than one standby.

use ottla_integration_tests::cli::standby_health;

use super::*;

/// Waits until the problems that concern no single topic have subjects with these words, and returns them.
#[track_caller]
pub(super) fn await_differences(standby: &Broker, expected: &[&str]) -> Vec<Value> {
    wait_until(TIMEOUT, &format!("the differences {expected:?}"), || {
        let mut found = standby_health(standby)["problems"].as_array()?.clone();
        found.retain(|it| it["id"].is_string());
        let is_named = |words: &&str| found.iter().any(|it| it["subject"].to_string().contains(*words));
        (found.len() == expected.len() && expected.iter().all(is_named)).then_some(found)
    })
}

fn is_alerting(standby: &Broker) -> bool {
    !standby.metrics().contains("ottla_cluster_standby_topics_with_problems 0\n")
}

/// The mirror copies and compares the ACLs before it copies a new topic.
pub(super) fn mirror_new_topic(primary: &Broker, standby: &Broker, name: &str) {
    produce(primary, name, "0\n");
    await_column(standby, &format!("consume {name}"), "value", &json!(["0"]));
}

fn principals(broker: &Broker) -> Value {
    column(&ottla(broker, "acl list"), "principal")
}

#[test]
fn differences_raise_the_alert_until_they_are_accepted() {
    let authorizer = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    let small = ("offsets.topic.num.partitions", "1");
    let primary = Broker::start_with(&[authorizer, small, ("allow.everyone.if.no.acl.found", "true")]);
    let (standby, backup) = (Broker::start_with(&[small]), directory());
    produce(&primary, "t", "0\n");
    ottla(&primary, &format!("backup {}", backup.path().display()));
    let restore = ottla(&standby, &format!("restore {} --dry-run", backup.path().display()));
    assert!(json!(restore).to_string().contains("NO AUTHORIZER"), "{restore:?}");

    ottla(&primary, "group reset hidden --topic t --to 1");
    ottla(&primary, "acl add other --allow read --group hidden");
    ottla(&primary, "config set group queue share.auto.offset.reset=earliest");
    let _mirror = Mirror::start(&primary, &standby, &["--topic", "t", "--topic", "typo"]);
    let all = ["access control", "group hidden", "settings of group queue", "--topic typo"];
    let found = await_differences(&standby, &all);
    assert!(is_alerting(&standby) && run(&standby, &["health"]).status.success());

    let id = of_kind(&found, "access")[0]["id"].as_str().expect("text").to_owned();
    assert_fails(&standby, "migrate --accept all --accept typo", 3, "no problem has the id typo");
    assert_fails(&primary, "migrate --accept all", 3, "no copied topics");
    ottla(&standby, "migrate --accept all --dry-run");
    ottla(&standby, &format!("migrate --accept {id}"));
    await_differences(&standby, &all[1..]);
    let plan = json!(of_kind(&ottla(&standby, "migrate --promote --dry-run --topic t"), "note")).to_string();
    assert!(all.iter().all(|subject| plan.contains(subject)), "{plan}");
    ottla(&standby, "migrate --accept all");
    wait_until(TIMEOUT, "the end of the alert", || (!is_alerting(&standby)).then_some(()));
    assert_eq!(standby_health(&standby)["accepted"].as_array().map(Vec::len), Some(4));

    ottla(&standby, "migrate --accept none");
    ottla(&primary, "acl remove other --group hidden --yes");
    produce(&primary, "typo", "0\n");
    await_differences(&standby, &[all[0], all[2]]);
}

#[test]
fn nothing_is_deleted_until_a_loss_is_confirmed() {
    let (primary, standby) = (broker(), broker());
    ottla(&primary, "acl add bob --allow read --topic t");
    ottla(&primary, "quota set bob --produce 10MiB");
    let options = ["--prune", "1s"];
    let _mirror = Mirror::start(&primary, &standby, &options);
    mirror_new_topic(&primary, &standby, "t");
    ottla(&primary, "topic delete t --yes");
    ottla(&primary, "acl remove bob --topic t --yes");
    ottla(&primary, "quota set carol --produce 10MiB");
    mirror_new_topic(&primary, &standby, "new");
    await_differences(&standby, &["data loss"]);
    assert_eq!(ottla(&standby, "migrate --accept all").len(), 0);
    let accepted = run(&standby, &["migrate", "--accept", "all"]);
    assert!(text(&accepted.stdout).contains("nothing was changed\nthe standby still has"), "{accepted:?}");
    let health = format!("{:?}", run(&standby, &["health"]));
    let (_, warnings) = health.split_once("warning: ").expect("a warning");
    assert!(warnings.starts_with("data loss") && !warnings.contains("delete the copy"), "{health}");
    produce(&primary, "t", "reused\n");
    assert_fails(&standby, &format!("migrate --from {} --dry-run", primary.bootstrap()), 5, "lost its data");
    ottla(&primary, "topic delete t --yes");
    mirror_new_topic(&primary, &standby, "newer");
    assert_eq!((principals(&standby), values(&standby, "t")), (json!(["User:bob"]), json!(["0"])));
    assert_eq!(of_kind(&ottla(&standby, "migrate --promote --dry-run"), "summary")[0]["quotas"], 1);
    assert!(is_alerting(&standby));

    ottla(&standby, "migrate --accept source-loss");
    await_column(&standby, "acl list", "principal", &json!([]));
    await_column(&standby, "topic list", "topic", &json!(["new", "newer"]));
    await_differences(&standby, &[]);
}

#[test]
fn a_failback_names_deleted_acls_and_quotas_and_keeps_needed_denials() {
    let (old, new, saved) = (broker(), broker(), directory());
    ["t", "secret"].iter().for_each(|name| produce(&old, name, "0\n"));
    ottla(&old, "acl add bob --allow read --topic t");
    ottla(&old, "acl add intern --deny read --topic secret");
    ottla(&old, "quota set carl --produce 10MiB");
    ottla(&new, &format!("migrate --from {}", old.bootstrap()));
    ottla(&new, "quota delete carl");
    for line in ["acl remove bob --topic t", "topic delete secret", "acl remove intern --topic secret"] {
        ottla(&new, &format!("{line} --yes"));
    }
    let line = format!("migrate --from {} --failback {} --finish", new.bootstrap(), saved.path().display());
    for option in ["--dry-run", "--yes"] {
        let notes = json!(of_kind(&ottla(&old, &format!("{line} {option}")), "note")).to_string();
        assert!(notes.contains("User:bob") && notes.contains("so it is removed"), "{notes}");
        assert!(notes.contains("quota of user carl"), "{notes}");
    }
    assert_eq!(principals(&old), json!(["User:intern"]));
}

#[test]
fn a_second_standby_follows_the_promoted_one() {
    let (primary, near, far, saved) = (broker(), broker(), broker(), directory());
    ["0\n", "1\n"].iter().for_each(|line| produce(&primary, "t", line));
    copy_batches(&primary, &near, &[0, 1]);
    let behind = copy_batches(&primary, &far, &[0]);
    let [to_near, to_far] = [&near, &far].map(|it| Mirror::start(&primary, it, &["--topic", "ahead"]));
    mirror_new_topic(&primary, &near, "ahead");
    drop(to_near);
    produce(&primary, "ahead", "only far\n");
    await_column(&far, "consume ahead", "value", &json!(["0", "only far"]));
    drop(to_far);
    ottla(&near, "migrate --promote --yes");
    ["t", "ahead"].iter().for_each(|name| produce(&near, name, "new\n"));

    assert_fails(&far, &format!("migrate --from {} --follow", near.bootstrap()), 5, "--failback DIR");
    let done = fail_back(&near, &far, saved.path(), "");
    assert_eq!(column(&done, "result"), json!(["replaced", "continued"]));
    assert_eq!((saved_values(&done), topic_id(&far)), (json!(["only far"]), behind.topic_id));
    assert_eq!((values(&far, "t"), values(&far, "ahead")), (json!(["0", "1", "new"]), json!(["0", "new"])));
}

#[test]
fn a_second_standby_keeps_unrevoked_denials_and_drops_deleted_quotas() {
    let (primary, near, far, saved) = (broker(), broker(), broker(), directory());
    produce(&primary, "t", "0\n");
    ottla(&primary, "quota set carl --produce 10MiB");
    ottla(&primary, "acl add early --deny read --topic t");
    ottla(&near, &format!("migrate --from {}", primary.bootstrap()));
    ottla(&primary, "acl add late --deny read --topic t");
    let mirror = Mirror::start(&primary, &far, &[]);
    mirror_new_topic(&primary, &far, "only-far");
    await_column(&far, "consume t", "value", &json!(["0"]));
    drop(mirror);
    ottla(&near, "quota delete carl");
    ottla(&near, "acl remove early --topic t --yes");

    let line = format!("migrate --from {} --failback {} --yes", near.bootstrap(), saved.path().display());
    let notes = json!(ottla(&far, &format!("{line} --finish"))).to_string();
    assert!(notes.contains("User:late") && notes.contains("repeat this failback"), "{notes}");
    ottla(&far, "migrate --promote --yes");
    assert_eq!((principals(&far), ottla(&far, "quota list").len()), (json!(["User:late"]), 0));
}

#[test]
fn a_standby_of_a_standby_inherits_its_age_and_quotas() {
    let (primary, near, far) = (broker(), broker(), broker());
    ottla(&primary, "quota set bob --produce 10MiB");
    produce(&primary, "t", "0\n");
    let first = Mirror::start(&primary, &near, &[]);
    await_column(&near, "migrate --promote --dry-run", "notes", &json!([0]));
    drop(first);
    let _second = Mirror::start(&near, &far, &[]);
    await_column(&far, "migrate --promote --dry-run", "quotas", &json!([1]));
    let complete_ms = |it: &Broker| ottla(it, "migrate --promote --dry-run")[0]["complete_ms"].as_i64();
    wait_until(TIMEOUT, "the same age", || (complete_ms(&far) == complete_ms(&near)).then_some(()));
    let stale_ms = complete_ms(&far);
    ottla(&near, "migrate --promote --yes");
    wait_until(TIMEOUT, "a fresh copy of the idle source", || (complete_ms(&far) > stale_ms).then_some(()));
}
