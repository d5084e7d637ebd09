use std::collections::BTreeSet;

use ottla_protocol::ids::Uuid;
use proptest::prelude::*;

use super::*;

fn acl(text: &str) -> Acl {
    let parts: Vec<&str> = text.split(' ').collect();
    let [permission, principal, host, operation, resource] = parts[..] else { panic!("{text}") };
    let (pattern_type, name) = match resource.strip_suffix("..") {
        Some(prefix) => (PatternType::Prefixed, prefix),
        None => (PatternType::Literal, resource),
    };
    Acl {
        resource: ResourcePattern { resource_type: ResourceType::Topic, pattern_type, name: name.to_owned() },
        rule: AclRule {
            principal: format!("User:{principal}"),
            host: host.to_owned(),
            operation: operation_named(operation),
            permission: if permission == "allow" { Permission::Allow } else { Permission::Deny },
        },
    }
}

fn operation_named(name: &str) -> Operation {
    let found = Operation::ALL.iter().find(|operation| format!("{operation:?}").eq_ignore_ascii_case(name));
    *found.unwrap()
}

fn set(entries: &[&str]) -> Acls {
    let mut acls = Acls::default();
    for (number, entry) in (1_u128..).zip(entries) {
        acls.insert(Uuid(number.to_be_bytes()), acl(entry));
    }
    acls
}

/// `what` is `user@host operation topic`.
fn may(authorizer: &Authorizer, acls: &Acls, what: &str) -> bool {
    let parts: Vec<&str> = what.split([' ', '@']).collect();
    let [user, host, operation, topic] = parts[..] else { panic!("{what}") };
    let principal = Principal::user(user);
    let requester = Requester { principal: &principal, groups: &[], host };
    authorizer.allows(acls, &requester, operation_named(operation), ResourceType::Topic, topic)
}

#[test]
fn denied_is_denied_and_allowed_is_allowed() {
    let acls = set(&[
        "allow alice * read orders",
        "allow alice 10.0.0.1 write orders",
        "allow bob * all team-..",
        "deny bob * delete team-1",
        "deny * 6.6.6.6 all *",
        "allow carol * alterconfigs *",
        "allow dave * delete orders",
    ]);
    let strict = Authorizer::default();
    let yes = [
        "alice@1.1.1.1 read orders",
        "alice@1.1.1.1 describe orders",
        "alice@10.0.0.1 write orders",
        "bob@1.1.1.1 write team-1",
        "bob@1.1.1.1 delete team-2",
        "carol@1.1.1.1 describeconfigs orders",
        "dave@1.1.1.1 describe orders",
    ];
    let no = [
        "alice@1.1.1.1 write orders",
        "alice@1.1.1.1 read orders2",
        "alice@6.6.6.6 read orders",
        "bob@1.1.1.1 delete team-1",
        "bob@1.1.1.1 read team",
        "carol@1.1.1.1 describe orders",
        "mallory@1.1.1.1 read orders",
    ];
    for what in yes {
        assert!(may(&strict, &acls, what), "{what}");
    }
    for what in no {
        assert!(!may(&strict, &acls, what), "{what}");
    }
}

#[test]
fn a_host_is_an_address_or_a_network_however_it_is_written() {
    for (host, inside, outside) in [
        ("0:0:0:0:0:0:0:1", "::1", "::2 127.0.0.1 0.0.0.1"),
        ("[2001:DB8::7]", "2001:db8::7", "2001:db8::6"),
        ("fe80::1%eth0", "fe80::1", "fe80::2"),
        ("::ffff:192.168.1.9", "192.168.1.9", "192.168.1.8"),
        ("192.168.1.9", "::ffff:192.168.1.9", "::192.168.1.9"),
        ("172.16.0.0/12", "172.16.0.0 172.31.255.255 ::ffff:172.20.0.1", "172.15.255.255 172.32.0.0 ac10::"),
        ("172.20.9.9/12", "172.16.0.1", "172.32.0.1"),
        ("010.0.0.0/08", "10.1.1.1", "8.1.1.1"),
        ("192.168.1.9/32", "192.168.1.9", "192.168.1.8"),
        ("0.0.0.0/0", "1.1.1.1 255.0.0.1", "::1"),
        ("::/0", "::1 ff00::", "1.1.1.1"),
        ("2001:db8:8000::/33", "2001:db8:8000:: 2001:db8:ffff::1", "2001:db8:7fff::1"),
        ("::ffff:172.16.0.0/108", "172.31.0.1", "172.32.0.1"),
        // The broker asks whether a whole network has a right.
        ("10.1.0.0/16", "10.1.0.0/16 10.1.2.0/24", "10.1.0.0/15 *"),
        // Entries of earlier releases.
        ("localhost", "", "127.0.0.1 localhost"),
        ("10.0.0.0/33", "", "10.0.0.0"),
    ] {
        let allowing = set(&[&format!("allow alice {host} read orders")]);
        let denying = set(&["allow alice * read orders", &format!("deny * {host} all *")]);
        for (clients, is_inside) in [(inside, true), (outside, false)] {
            for client in clients.split_whitespace() {
                let may = |acls| may(&Authorizer::default(), acls, &format!("alice@{client} read orders"));
                assert_eq!((may(&allowing), may(&denying)), (is_inside, !is_inside), "{client} in {host}");
            }
        }
    }
}

#[test]
fn where_nothing_is_said_a_setting_decides() {
    let acls = set(&["allow alice * read orders"]);
    let open = Authorizer { allow_if_no_acl: true, ..Authorizer::default() };
    assert!(may(&open, &acls, "bob@1.1.1.1 write other"));
    assert!(!may(&open, &acls, "bob@1.1.1.1 read orders"), "an entry is about this topic");
    assert!(!may(&Authorizer::default(), &acls, "bob@1.1.1.1 write other"));
    let super_users = Authorizer::parse_super_users("User:root; User:CN=a,O=b;").unwrap();
    assert_eq!(super_users.len(), 2);
    assert_eq!(Authorizer::parse_super_users("User:root;alice"), Err("alice".to_owned()));
    let strict = Authorizer { super_users, ..Authorizer::default() };
    assert!(may(&strict, &set(&["deny * * all *"]), "root@1.1.1.1 delete orders"));
}

#[test]
fn the_right_to_some_topic() {
    let may_write = |entries: &[&str]| {
        let principal = Principal::user("alice");
        let requester = Requester { principal: &principal, groups: &[], host: "1.1.1.1" };
        Authorizer::default().allows_with_any(
            &set(entries),
            &requester,
            Operation::Write,
            ResourceType::Topic,
        )
    };
    assert!(may_write(&["allow alice * write a"]));
    assert!(may_write(&["allow alice * all a..", "deny alice * write a"]));
    assert!(may_write(&["allow alice * write ab", "deny alice * write a"]));
    assert!(!may_write(&["allow alice * write a", "deny alice * write a"]));
    assert!(!may_write(&["allow alice * write ab..", "deny alice * write a.."]));
    assert!(!may_write(&["allow alice * write a", "deny * * all *"]));
    assert!(!may_write(&["allow bob * write a", "allow alice * read a"]));
}

proptest! {
    /// The indexed look-up finds the same rules as a search through all entries.
    #[test]
    fn look_ups_find_what_counts(
        entries in prop::collection::btree_set(("[abč]{1,5}", any::<bool>()), 0..24),
        name in "[abč]{1,6}",
    ) {
        let mut acls = Acls::default();
        for (number, (resource, is_prefix)) in (1_u128..).zip(&entries) {
            let dots = if *is_prefix { ".." } else { "" };
            acls.insert(Uuid(number.to_be_bytes()), acl(&format!("allow u{number} * read {resource}{dots}")));
        }
        let found: Vec<&str> =
            acls.rules_of(ResourceType::Topic, &name).map(|rule| rule.principal.as_str()).collect();
        let expected = (1..).zip(&entries).filter(|(_, (resource, is_prefix))| {
            if *is_prefix { name.starts_with(resource.as_str()) } else { *resource == name }
        });
        let expected: BTreeSet<String> = expected.map(|(number, _)| format!("User:u{number}")).collect();
        prop_assert_eq!(found.len(), expected.len());
        prop_assert_eq!(found.into_iter().map(str::to_owned).collect::<BTreeSet<_>>(), expected);
        let ids: Vec<Uuid> = acls.iter().map(|acl| acl.id).collect();
        for id in ids {
            prop_assert!(acls.remove(&id));
        }
        prop_assert_eq!(acls, Acls::default());
    }
}
