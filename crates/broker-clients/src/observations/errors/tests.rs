//! Limits, persistence and the log. What requests leave here is tested with whole brokers.

use std::net::IpAddr;

use super::*;
use crate::limits::OBSERVED_NAME_BYTES_MAX;

fn sender<'a>(user: &'a str, client_id: &'a str) -> Sender<&'a str> {
    Sender { client_id, user: Some(user), is_proven: true, host: IpAddr::from([127, 0, 0, 1]) }
}

fn about(topic: &str) -> Occurrence<'_> {
    let subject = Subject { topic, ..Subject::default() };
    Occurrence { subject, ..Occurrence::new(Some(ApiKey::Produce), "INVALID_RECORD", topic) }
}

fn all(errors: &Errors) -> (Vec<Entry<Remembered>>, bool) {
    errors.find(i64::MAX, |entry| Some(entry.clone()))
}

#[test]
fn a_flood_stays_within_the_memory_and_costs_others_nothing() {
    let (metrics, start_ms) = (Arc::default(), now_ms());
    let errors = Errors::new(&metrics);
    for topic in ["a", "b", "c"] {
        errors.note_at(sender("User:alice", "modest"), about(topic), start_ms - 1);
        errors.note_at(sender("User:eve", "modest"), about(topic), start_ms - 1);
    }
    assert!(!all(&errors).1);
    // One program with ever new topics, and a user with ever new client ids.
    for number in 0..ERRORS_MAX {
        let long = format!("{number}{}", "\u{e9}".repeat(ERROR_REASON_BYTES_MAX));
        errors.note_at(sender("User:eve", "flood"), about(&long), start_ms);
        errors.note_at(sender("User:mallory", &number.to_string()), about("t"), start_ms);
    }
    errors.note_at(sender("User:bob", "modest"), about("late"), start_ms);
    let (kept, is_incomplete) = all(&errors);
    assert!(kept.len() <= ERRORS_MAX && is_incomplete);
    assert_eq!(kept.iter().filter(|entry| &*entry.sender.client_id == "modest").count(), 7);
    assert_eq!(kept.len() as u64 + metrics.errors_forgotten.get(), 2 * ERRORS_MAX as u64 + 7);
    for Entry { value, .. } in kept {
        assert!(
            value.topic.len() <= OBSERVED_NAME_BYTES_MAX && value.reason.capacity() <= ERROR_REASON_BYTES_MAX
        );
    }
    errors.expire(start_ms + REMEMBERED_MS_MAX + 1);
    assert_eq!(errors.recent.level().used, 0);
}

#[test]
fn errors_of_the_normal_course_count_only_while_they_persist() {
    let (errors, start_ms) = (Errors::new(&Arc::default()), now_ms());
    let at = |seconds: &[i64]| {
        for second in seconds {
            let normal = Occurrence { patience_ms: 15_000, ..about("t") };
            errors.note_at(sender("User:alice", "a"), normal, start_ms + second * 1000);
        }
        let second = |ms| (ms - start_ms) / 1000;
        all(&errors)
            .0
            .pop()
            .map(|Entry { value, .. }| (value.count, second(value.first_ms), second(value.last_ms)))
    };
    assert_eq!(at(&[0, 1, 9, 14]), None);
    assert_eq!(at(&[30, 38]), None, "after a pause it begins anew");
    assert_eq!(at(&[45]), Some((3, 30, 45)));
    assert_eq!(at(&[46]), Some((4, 30, 46)));
    assert_eq!(at(&[100, 101]), Some((4, 30, 46)));
}

#[test]
fn some_errors_count_when_they_keep_coming_back() {
    let (errors, start_ms) = (Errors::new(&Arc::default()), now_ms());
    let at = |minutes: &[i64]| {
        for minute in minutes {
            errors.expire(start_ms + minute * 60_000 - 1);
            for (topic, counts_returns) in [("missing", true), ("moved", false)] {
                let brief = Occurrence { patience_ms: 2000, counts_returns, ..about(topic) };
                errors.note_at(sender("User:alice", "cron"), brief, start_ms + minute * 60_000);
            }
        }
        let told = |Entry { value, .. }: Entry<Remembered>| {
            format!("{} {} times since {}", value.topic, value.count, (value.first_ms - start_ms) / 60_000)
        };
        all(&errors).0.into_iter().map(told).collect::<String>()
    };
    assert_eq!(at(&[0, 1, 20, 21]), "");
    assert_eq!(at(&[27]), "missing 3 times since 20");
    assert_eq!(at(&[28, 60]), "missing 4 times since 20");
}

#[test]
fn errors_that_do_not_count_yet_push_out_none_that_do() {
    let (errors, start_ms) = (Errors::new(&Arc::default()), now_ms());
    for number in 0..100 {
        errors.note_at(sender("User:alice", "a"), about(&number.to_string()), start_ms);
    }
    for number in 0..ERRORS_MAX {
        let normal = Occurrence { patience_ms: 15_000, ..about("t") };
        errors.note_at(sender(&format!("User:{number}"), "b"), normal, start_ms);
    }
    let (kept, is_incomplete) = all(&errors);
    assert_eq!((kept.len(), is_incomplete), (100, false));
}

#[test]
fn the_first_of_each_kind_is_logged_in_one_line_and_only_so_many() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(log.reopen().unwrap());
    // With only one subscriber, tracing disables for good a line that a thread without it reaches first.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let _kept = tracing::subscriber::set_default(subscriber.finish());
    // With only one subscriber, a call site that another test's thread reaches first would stay switched off.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
    let errors = Errors::new(&Arc::default());
    let logged = || std::fs::read_to_string(log.path()).unwrap();
    for topic in ["a\nb", "a\nb", "c"] {
        errors.note(sender("User:alice", "key\nless"), about(topic));
    }
    let text = logged();
    assert!(
        text.lines().count() == 1 && text.contains(r#"client_id="key less" error="INVALID_RECORD""#),
        "{text}"
    );
    (0..1000).for_each(|number| errors.note(sender("User:eve", &number.to_string()), about("t")));
    assert!((ERROR_LINES_MAX as usize..500).contains(&logged().lines().count()));
}
