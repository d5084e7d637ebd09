//! Client quotas: changing, describing and resolving them.

use std::sync::Arc;

use ottla_cluster::limits::{QUOTA_NAME_BYTES_MAX, QUOTAS_BYTES_MAX};
use ottla_cluster::quotas::{ConnectionRates, QuotaKind, describe_client_quotas};
use ottla_protocol::generated::alter_client_quotas::{
    AlterClientQuotasRequest, OpData, RequestEntityData, RequestEntryData,
};
use ottla_protocol::generated::describe_client_quotas::{ComponentData, DescribeClientQuotasRequest};

use super::*;

/// `user=alice client-id | key=5 other`: a type without a name is the default, and a key without a value is removed.
fn entry(text: &str) -> RequestEntryData {
    let (entity, ops) = text.split_once('|').unwrap();
    let entity = pairs(entity).map(|(kind, name)| RequestEntityData {
        entity_type: kind.into(),
        entity_name: name.map(Str::from),
        ..Default::default()
    });
    let ops = pairs(ops).map(|(key, value)| OpData {
        key: key.into(),
        value: value.map_or(0.0, |value| value.parse().unwrap()),
        remove: value.is_none(),
        ..Default::default()
    });
    RequestEntryData { entity: entity.collect(), ops: ops.collect(), ..Default::default() }
}

fn pairs(text: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    text.split_whitespace().map(|word| word.split_once('=').map_or((word, None), |(a, b)| (a, Some(b))))
}

fn request(entries: &[&str], validate_only: bool) -> AlterClientQuotasRequest {
    let entries = entries.iter().map(|text| entry(text)).collect();
    AlterClientQuotasRequest { entries, validate_only, ..Default::default() }
}

impl Script {
    /// Returns the error of each entry with its text, or `NONE`.
    fn alter_quotas(&mut self, entries: &[&str]) -> Vec<String> {
        let request = request(entries, self.validate_only);
        let response = self.decide(|controller, _| controller.alter_client_quotas(&request));
        assert_eq!(response.entries.len(), entries.len());
        for (asked, result) in request.entries.iter().zip(&response.entries) {
            let told = result.entity.iter().map(|part| (&part.entity_type, &part.entity_name));
            let mut parts: Vec<_> =
                asked.entity.iter().map(|part| (&part.entity_type, &part.entity_name)).collect();
            parts.sort_by_key(|(kind, _)| *kind);
            assert!(told.eq(parts));
            self.say("", result.error_code, result.error_message.as_ref());
        }
        std::mem::take(&mut self.text).lines().map(|line| line.trim().to_owned()).collect()
    }

    #[track_caller]
    fn set_quotas(&mut self, entries: &[&str]) {
        assert_eq!(self.alter_quotas(entries), vec!["NONE"; entries.len()]);
    }

    /// The entries that match, in the notation of [`entry`], or the error.
    fn quotas(&self, filter: &[(&str, i8, Option<&str>)], strict: bool) -> Result<Vec<String>, ErrorCode> {
        let components = filter.iter().map(|&(kind, match_type, name)| ComponentData {
            entity_type: kind.into(),
            match_type,
            r#match: name.map(Str::from),
            ..Default::default()
        });
        let request =
            DescribeClientQuotasRequest { components: components.collect(), strict, ..Default::default() };
        let response = describe_client_quotas(self.image.client_quotas(), &request);
        let entries = response.entries.ok_or(ErrorCode::from_code(response.error_code).unwrap())?;
        let texts = entries.iter().map(|entry| {
            let parts = entry.entity.iter().map(|part| match &part.entity_name {
                Some(name) => format!("{}={name}", part.entity_type),
                None => part.entity_type.to_string(),
            });
            let values = entry.values.iter().map(|value| format!("{}={}", value.key, value.value));
            parts.chain(["|".to_owned()]).chain(values).collect::<Vec<_>>().join(" ")
        });
        Ok(texts.collect())
    }

    fn all_quotas(&self) -> Vec<String> {
        self.quotas(&[], false).unwrap()
    }
}

#[test]
fn quotas_are_set_changed_and_removed_and_a_snapshot_has_them() {
    let mut s = Script::new(&[]);
    let empty = s.image.clone();
    let all = [
        "client-id user=alice | consumer_byte_rate=2000 request_percentage=0.5",
        "ip=10.0.0.1 | connection_creation_rate=3",
    ];
    s.validate_only = true;
    s.set_quotas(&all);
    assert_eq!(s.image, empty);
    s.validate_only = false;
    s.set_quotas(&all);
    assert_eq!(s.all_quotas(), all);
    let filled = s.image.clone();
    assert_eq!(s.remade(), filled);
    assert!(MetadataDelta::between(&empty, &filled).client_quotas_changed);
    assert!(MetadataDelta::everything(&filled).client_quotas_changed);

    s.set_quotas(&[all[0], "user=bob | producer_byte_rate made_up"]);
    assert_eq!(s.image.index(), filled.index(), "nothing is written if nothing changes");
    s.register(1, -1);
    s.text.clear();
    assert!(Arc::ptr_eq(s.image.client_quotas(), filled.client_quotas()));

    s.set_quotas(&["client-id user=alice | consumer_byte_rate=7.0000001 request_percentage"]);
    assert_eq!(s.all_quotas(), ["client-id user=alice | consumer_byte_rate=7", all[1]]);
    s.set_quotas(&["user=alice client-id | consumer_byte_rate", "ip=10.0.0.1 | connection_creation_rate"]);
    assert_eq!(s.image.client_quotas(), empty.client_quotas());
}

#[test]
fn entities_and_keys_are_told_in_the_order_of_kafka() {
    let mut s = Script::new(&[]);
    s.set_quotas(&["user=a client-id=b | producer_byte_rate=1 request_percentage=2 consumer_byte_rate=3"]);
    let told = "client-id=b user=a | consumer_byte_rate=3 request_percentage=2 producer_byte_rate=1";
    assert_eq!(s.all_quotas(), [told]);
}

#[test]
fn an_invalid_entry_changes_nothing_and_does_not_stop_others() {
    let long = format!("user={} | request_percentage=1", "x".repeat(QUOTA_NAME_BYTES_MAX + 1));
    let cases = [
        ("| request_percentage=1", "is empty"),
        ("group=g | request_percentage=1", "entity type \"group\""),
        ("user= | request_percentage=1", "must not be empty"),
        (&long, "at most 1024 bytes"),
        ("user=a user=b | request_percentage=1", "more than once"),
        ("user=a ip | request_percentage=1", "cannot be used with"),
        ("ip=localhost | connection_creation_rate=1", "not an IP address"),
        ("ip=10.0.0.0/8 | connection_creation_rate=1", "not an IP address"),
        ("ip | producer_byte_rate=1", "this entity has connection_creation_rate."),
        ("user | request_percentage=1 connection_creation_rate=1", "Invalid configuration key"),
        ("user | request_percentage=1 request_percentage", "Duplicate quota key"),
        ("user | producer_byte_rate=1 request_percentage=0", "greater than 0"),
        ("user | controller_mutation_rate=-1", "greater than 0"),
        ("user | request_percentage=NaN", "greater than 0"),
        ("user | request_percentage=inf", "greater than 0"),
        ("user | producer_byte_rate=1.5", "whole number"),
        ("user | consumer_byte_rate=0.0000001", "whole number"),
        ("user | consumer_byte_rate=1e19", "whole number"),
        ("ip | connection_creation_rate=2147483648", "from 1 to 2147483647"),
    ];
    let good = "client-id=c | controller_mutation_rate=0.25";
    for (wrong, why) in cases {
        let mut s = Script::new(&[]);
        let told = s.alter_quotas(&[wrong, good]).remove(0);
        assert!(told.starts_with("INVALID_REQUEST") && told.contains(why), "{wrong}: {told}");
        assert_eq!(s.all_quotas(), [good], "{wrong}");
    }
}

#[test]
fn an_address_is_the_same_in_every_spelling() {
    let mut s = Script::new(&[]);
    let twice =
        ["ip=::ffff:10.0.0.1 | connection_creation_rate=1", "ip=10.0.0.1 | connection_creation_rate=2"];
    assert_eq!(s.alter_quotas(&twice), ["INVALID_REQUEST: The request names this entity more than once."; 2]);
    s.set_quotas(&[
        twice[0],
        "ip=0:0:0:0:0:0:0:A | connection_creation_rate=2",
        "ip | connection_creation_rate=3",
    ]);
    let found = s.quotas(&[("ip", 0, Some("::0:a"))], true);
    assert_eq!(found.unwrap(), ["ip=::a | connection_creation_rate=2"]);
    assert!(!s.image.client_quotas().has_client_quotas());
    s.set_quotas(&["user | producer_byte_rate=1"]);
    assert!(s.image.client_quotas().has_client_quotas());
    let by_address = [("10.0.0.1", 1), ("::a", 2)].map(|(ip, rate)| (ip.parse().unwrap(), rate)).into();
    assert_eq!(s.image.client_quotas().connection_rates(), ConnectionRates { default: Some(3), by_address });
}

#[test]
fn the_most_specific_quota_of_each_kind_applies() {
    let levels = [
        "user=alice client-id=app",
        "user=alice client-id",
        "user=alice",
        "user client-id=app",
        "user client-id",
        "user",
        "client-id=app",
        "client-id",
    ];
    let mut s = Script::new(&[]);
    s.set_quotas(&["client-id | consumer_byte_rate=99", "user=bob client-id=app | producer_byte_rate=98"]);
    for (value, entity) in (1..).zip(levels) {
        s.set_quotas(&[&format!("{entity} | producer_byte_rate={value}")]);
    }
    let resolved = |s: &Script, kind, user, client_id| {
        let quota = s.image.client_quotas().resolve(kind, user, client_id)?;
        Some((quota.value, quota.by_user, quota.by_client_id))
    };
    assert_eq!(resolved(&s, QuotaKind::Produce, "eve", ""), Some((5.0, true, true)));
    for (value, entity) in (1..).zip(levels) {
        let expected = (f64::from(value), entity.contains("user"), entity.contains("client-id"));
        assert_eq!(resolved(&s, QuotaKind::Produce, "alice", "app"), Some(expected));
        assert_eq!(resolved(&s, QuotaKind::Fetch, "alice", "app"), Some((99.0, false, true)));
        s.set_quotas(&[&format!("{entity} | producer_byte_rate")]);
    }
    assert_eq!(resolved(&s, QuotaKind::Produce, "alice", "app"), None);
}

#[test]
fn filters_select_as_in_kafka() {
    let mut s = Script::new(&[]);
    for entity in ["client-id=app", "user=alice", "user=alice client-id=app", "user", "user client-id"] {
        s.set_quotas(&[&format!("{entity} | producer_byte_rate=1")]);
    }
    let found = |filter: &[(&str, i8, Option<&str>)], strict| {
        Ok(s.quotas(filter, strict)?.join(", ").replace(" | producer_byte_rate=1", ""))
    };
    let (alice, default, users) = (("user", 0, Some("alice")), ("user", 1, None), ("user", 2, None));
    for (filter, loose, strict) in [
        (&[alice][..], "user=alice, client-id=app user=alice", "user=alice"),
        (&[default], "user, client-id user", "user"),
        (&[users], "user=alice, client-id=app user=alice, user, client-id user", "user=alice, user"),
        (&[users, ("client-id", 1, None)], "client-id user", "client-id user"),
        (&[("client-id", 0, Some("app"))], "client-id=app, client-id=app user=alice", "client-id=app"),
        (&[("ip", 2, None)], "", ""),
    ] {
        assert_eq!((found(filter, false), found(filter, true)), (Ok(loose.into()), Ok(strict.into())));
    }
    assert_eq!(found(&[], true), Ok(String::new()));
    assert_eq!(found(&[("group", 2, None)], false), Err(ErrorCode::UnsupportedVersion));
    for filter in [
        &[("", 2, None)][..],
        &[users, alice],
        &[("user", 0, None)],
        &[("user", 1, Some("alice"))],
        &[("user", 3, None)],
        &[users, ("ip", 2, None)],
    ] {
        assert_eq!(found(filter, false), Err(ErrorCode::InvalidRequest), "{filter:?}");
    }
}

#[test]
fn all_quotas_together_are_bounded() {
    let mut s = Script::new(&[]);
    let entity = |n: usize| format!("user={n:0QUOTA_NAME_BYTES_MAX$} client-id={n:0QUOTA_NAME_BYTES_MAX$}");
    let count = QUOTAS_BYTES_MAX / (2 * QUOTA_NAME_BYTES_MAX);
    let entries: Vec<String> = (0..count).map(|n| format!("{} | producer_byte_rate=1", entity(n))).collect();
    let entries: Vec<&str> = entries.iter().map(String::as_str).collect();
    let told: Vec<String> = entries.chunks(count / 4).flat_map(|chunk| s.alter_quotas(chunk)).collect();
    let accepted = told.iter().take_while(|told| *told == "NONE").count();
    assert!(accepted > count * 9 / 10 && accepted < count, "{accepted}");
    assert!(told[accepted].starts_with("POLICY_VIOLATION: The quotas of a cluster"), "{}", told[accepted]);
    let (changed, removed) = (entity(0) + " | producer_byte_rate=2", entity(1) + " | producer_byte_rate");
    s.set_quotas(&[&changed, &removed, entries[accepted]]);
}
