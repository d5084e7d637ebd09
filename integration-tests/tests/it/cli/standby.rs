//! What `ottla health` and `ottla doctor` say of a standby. The tests store what a mirror would.

use ottla_integration_tests::Broker;
use ottla_integration_tests::cli::{rows, run, said, text};
use ottla_integration_tests::wire::Connection;
use ottla_protocol::generated::alter_copies::{
    AlterCopiesRequest, AlterCopiesResponse, WantedCopy, WantedNote,
};
use serde_json::{Value, json};

pub(super) const CLAIM: i8 = 1;
pub(super) const NOTE: i8 = 2;
pub(super) const OPEN: i8 = 3;
pub(super) const ROUND: i8 = 5;
pub(super) const SEAL: i8 = 6;

pub(super) fn alter(broker: &Broker, action: i8, topics: &[WantedCopy], shared_notes: &[WantedNote]) {
    let (topics, shared_notes) = (topics.to_vec(), shared_notes.to_vec());
    let request = AlterCopiesRequest { action, topics, shared_notes, ..Default::default() };
    let reply: AlterCopiesResponse = Connection::open(broker.address()).ask(&request, 0);
    assert_eq!((reply.error_code, reply.error_message), (0, None));
}

/// Creates a topic, and claims or seals it.
fn close(broker: &Broker, action: i8, name: &str) -> WantedCopy {
    let topic_id = Connection::open(broker.address()).create_topic(name, 1, &[]).id;
    let wanted = WantedCopy {
        topic_id,
        origin: format!("primary/{topic_id}").into(),
        copy_epoch: 1,
        ..Default::default()
    };
    alter(broker, action, std::slice::from_ref(&wanted), &[]);
    wanted
}

#[test]
fn health_tells_the_age_of_a_copy_and_warns_without_failing() {
    let broker = Broker::start_default();
    let standby = || rows(&broker, &["health"]).remove(0)["standby"].take();
    assert_eq!(standby(), Value::Null);
    let (a, b) = (close(&broker, CLAIM, "a"), close(&broker, CLAIM, "b"));
    assert!(said(&broker, &["health"]).ends_with("standby of 2 topics, 2 without a complete copy\n"));

    alter(&broker, ROUND, &[WantedCopy { round_time_ms: i64::MAX, ..a }], &[]);
    let young = standby();
    assert_eq!(
        [&young["oldest_topic"], &young["incomplete"], &young["is_stale"]],
        [&json!("a"), &json!(1), &json!(false)]
    );
    assert_eq!(text(&run(&broker, &["health"]).stderr), "");

    alter(&broker, ROUND, &[WantedCopy { round_time_ms: 1000, may_lack_tombstones: true, ..b }], &[]);
    close(&broker, SEAL, "c");
    let mut stale = standby();
    assert!(stale["age_ms"].take().as_i64() > young["age_ms"].as_i64());
    let expected = json!({
        "topics": 3, "incomplete": 1, "age_ms": null, "oldest_topic": "b", "is_stale": true, "may_lack_tombstones": ["b"], "sealed": ["c"],
        "problems": [], "accepted": [], "are_problems_known": true,
    });
    assert_eq!(stale, expected);
    let health = run(&broker, &["health"]);
    let warnings = text(&health.stderr);
    assert!(health.status.success() && text(&health.stdout).contains("old (oldest: b)"), "{warnings}");
    for words in ["the copy of topic b is", "may still exist in b: delete", "a failback has made c read-only"]
    {
        assert!(warnings.contains(words), "{warnings}");
    }
}

#[test]
fn doctor_names_the_users_that_a_standby_lacks_and_what_opens_its_topics() {
    let broker = Broker::start_default();
    close(&broker, CLAIM, "copied");
    close(&broker, SEAL, "sealed");
    let found = |step: &str, field: &str| -> Vec<String> {
        let checks = rows(&broker, &["doctor"]).into_iter().filter(|check| check["step"] == step);
        checks.map(|check| check[field].as_str().unwrap().to_owned()).collect()
    };
    let remedies = found("topic", "remedy");
    assert!(remedies[0].contains("--promote") && remedies[1].contains("--failback"), "{remedies:?}");
    assert_eq!(found("standby", "text"), [""; 0], "no mirror has stored any users");

    let store = |users: &'static str| {
        let note = WantedNote { name: "primary/users".into(), value: users.into(), ..Default::default() };
        alter(&broker, ROUND, &[], &[note]);
    };
    let password = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&password, "a long password").unwrap();
    said(&broker, &["user", "create", "bob", "--new-password-file", password.path().to_str().unwrap()]);
    store(r#"["alice", "bob", "carol"]"#);
    assert_eq!(found("standby", "text"), ["this cluster lacks SCRAM users of cluster primary: alice, carol"]);
    for (users, status) in [(r#"["bob"]"#, "ok"), ("{", "skipped"), (r#"["alice"]"#, "warning")] {
        store(users);
        assert_eq!(found("standby", "status"), [status]);
    }
}
