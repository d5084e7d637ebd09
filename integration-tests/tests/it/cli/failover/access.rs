//! Revoked ACLs and deleted users on a standby, and the refusal of copies that more clients could read.

use ottla_client_sdk::AclFilter;

use super::differences::{await_differences, mirror_new_topic};
use super::*;

const REFUSED: i32 = 5;

fn create_users(broker: &Broker, names: &[&str]) {
    for name in names {
        said_with(
            broker,
            &["user", "create", name, "--new-password-file", "/dev/stdin"],
            b"a long password\n",
        );
    }
}

fn acls(broker: &Broker) -> Vec<String> {
    let acls =
        sdk::run(async { sdk::client(&broker.bootstrap()).await.admin().list_acls(&AclFilter::all()).await });
    acls.expect("ACLs").iter().map(ToString::to_string).collect()
}

fn users(broker: &Broker) -> Vec<String> {
    let users = sdk::run(async { sdk::client(&broker.bootstrap()).await.admin().list_users().await });
    users.expect("users").into_iter().map(|user| user.name).collect()
}

#[test]
fn a_restarted_mirror_removes_acls_and_users_except_those_of_the_standbys_administrators() {
    let (primary, standby) = (broker(), broker());
    for side in [&primary, &standby] {
        create_users(side, &["alice", "operator"]);
        ottla(side, "acl add operator --allow alter --cluster");
    }
    create_users(&standby, &["local"]);
    ottla(&primary, "acl add alice --allow read --topic t");
    let mirror = Mirror::start(&primary, &standby, &[]);
    mirror_new_topic(&primary, &standby, "t");
    assert_eq!(acls(&standby), acls(&primary));
    drop(mirror);

    for line in ["acl remove alice --topic t", "acl remove operator --cluster", "user delete alice operator"]
    {
        ottla(&primary, &format!("{line} --yes"));
    }
    // This would keep a new standby from starting.
    ottla(&standby, "acl add guest --allow read --topic *");
    let _mirror = Mirror::start(&primary, &standby, &[]);
    mirror_new_topic(&primary, &standby, "new");
    await_differences(&standby, &["User:guest"]);
    assert_eq!(acls(&standby), ["User:guest may READ all topics", "User:operator may ALTER the cluster"]);
    assert_eq!(users(&standby), ["local", "operator"]);
}

#[test]
fn a_failback_deletes_only_the_users_that_the_new_primary_has_deleted() {
    let (old, new, saved) = (broker(), broker(), directory());
    produce(&old, "t", "0\n");
    create_users(&old, &["forgotten", "leaver"]);
    create_users(&new, &["leaver"]);
    ottla(&new, &format!("migrate --from {}", old.bootstrap()));
    ottla(&new, "user delete leaver --yes");

    ottla(&old, "acl add stray --allow read --topic t");
    let line =
        format!("migrate --from {} --failback {} --finish --yes", new.bootstrap(), saved.path().display());
    assert_fails(&old, &line, REFUSED, "User:stray");
    produce(&old, "t", "the topic is still writable\n");
    ottla(&old, &format!("{line} --allow-wider-access"));
    assert_eq!(users(&old), ["forgotten"]);
}

#[test]
fn a_copy_keeps_its_denials_or_is_refused() {
    let (source, backup) = (broker(), directory());
    let restore = format!("restore {}", backup.path().display());
    let migrate = format!("migrate --from {}", source.bootstrap());
    let open = Broker::start_with(&[("offsets.topic.num.partitions", "1")]);
    ottla(&source, "acl add * --allow read --topic *");
    ottla(&source, "acl add bob --deny read --topic *");
    assert_fails(&open, &format!("{migrate} --follow"), REFUSED, "no authorizer");

    ["salaries", "other"].iter().for_each(|name| produce(&source, name, "0\n"));
    ottla(&source, &format!("backup {}", backup.path().display()));
    for line in [&restore, &migrate] {
        for option in ["", " --dry-run", " --topic salaries"] {
            assert_fails(&open, &format!("{line}{option}"), REFUSED, "--allow-wider-access");
        }
    }
    assert_eq!(ottla(&open, "topic list").len(), 0);
    ottla(&open, &format!("{restore} --allow-wider-access"));
    assert_eq!(values(&open, "salaries"), json!(["0"]));

    ottla(&source, "acl remove bob --topic * --yes");
    ottla(&source, "acl add carol --deny read --topic salaries");
    ottla(&source, &format!("{restore} --topic salaries --rename salaries=old"));
    let denials = Vec::from_iter(acls(&source).into_iter().filter(|acl| acl.ends_with("topic old")));
    assert_eq!(denials, ["User:bob may not READ topic old", "User:carol may not READ topic old"]);
}
