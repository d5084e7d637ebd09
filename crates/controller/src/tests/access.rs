//! Access control entries and passwords.

use ottla_cluster::acl::describe_acls;
use ottla_cluster::limits::{ACLS_COMPARED_MAX, ACLS_DELETED_MAX};
use ottla_protocol::generated::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ottla_protocol::generated::create_acls::{AclCreation, CreateAclsRequest};
use ottla_protocol::generated::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use ottla_protocol::generated::describe_acls::DescribeAclsRequest;
use ottla_protocol::generated::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, UserName,
};
use ottla_protocol::sasl::{ScramCredential, ScramMechanism};

use super::*;

fn creation(resource: (i8, i8, &str), principal: &str, operation: i8) -> AclCreation {
    AclCreation {
        resource_type: resource.0,
        resource_pattern_type: resource.1,
        resource_name: resource.2.into(),
        principal: principal.into(),
        host: "*".into(),
        operation,
        permission_type: 3,
        ..AclCreation::default()
    }
}

impl Script {
    fn allow(&mut self, creations: Vec<AclCreation>) {
        let request = CreateAclsRequest { creations, ..CreateAclsRequest::default() };
        let response = self.decide(|controller, context| controller.create_acls(&request, context));
        for result in response.results {
            self.say("create", result.error_code, result.error_message.as_ref());
        }
    }

    fn disallow(&mut self, pattern_type_filter: i8, name: Option<&str>) {
        let filter = DeleteAclsFilter {
            resource_type_filter: 2,
            resource_name_filter: name.map(Str::from),
            pattern_type_filter,
            operation: 1,
            permission_type: 1,
            ..DeleteAclsFilter::default()
        };
        let request = DeleteAclsRequest { filters: vec![filter.clone(), filter], ..Default::default() };
        let response = self.decide(|controller, _| controller.delete_acls(&request));
        for result in response.filter_results {
            let names: Vec<_> = result.matching_acls.iter().map(|acl| acl.resource_name.as_str()).collect();
            self.say(&format!("delete {names:?}"), result.error_code, result.error_message.as_ref());
        }
    }

    fn show_acls(&mut self) {
        let request = DescribeAclsRequest {
            resource_type_filter: 1,
            pattern_type_filter: 1,
            operation: 1,
            permission_type: 1,
            ..DescribeAclsRequest::default()
        };
        for resource in describe_acls(self.image.acls(), &request).resources {
            let of = (resource.resource_type, resource.pattern_type, resource.resource_name.as_str());
            let acls = resource.acls.iter().map(|acl| format!("{} {}", acl.principal, acl.operation));
            writeln!(self.text, "{of:?} {:?}", acls.collect::<Vec<_>>()).unwrap();
        }
    }

    fn alter_users(&mut self, deleted: &[(&str, i8)], set: &[(&str, i8, i32)]) {
        let deletions = deleted.iter().map(|(name, mechanism)| ScramCredentialDeletion {
            name: (*name).into(),
            mechanism: *mechanism,
            ..ScramCredentialDeletion::default()
        });
        let upsertions = set.iter().map(|(name, mechanism, iterations)| ScramCredentialUpsertion {
            name: (*name).into(),
            mechanism: *mechanism,
            iterations: *iterations,
            salt: vec![7; 16].into(),
            salted_password: vec![9; if *mechanism == 2 { 64 } else { 32 }].into(),
            ..ScramCredentialUpsertion::default()
        });
        let request = AlterUserScramCredentialsRequest {
            deletions: deletions.collect(),
            upsertions: upsertions.collect(),
            ..AlterUserScramCredentialsRequest::default()
        };
        let response = self.decide(|controller, _| controller.alter_user_scram_credentials(&request));
        for result in response.results {
            self.say(&result.user, result.error_code, result.error_message.as_ref());
        }
    }

    fn show_users(&mut self, names: &[&str]) {
        let users = names.iter().map(|name| UserName { name: (*name).into(), ..UserName::default() });
        let request =
            DescribeUserScramCredentialsRequest { users: Some(users.collect()), ..Default::default() };
        for result in describe_user_scram_credentials(&self.image, &request).results {
            let infos = result.credential_infos.iter().map(|info| (info.mechanism, info.iterations));
            let who = format!("{} has {:?}", result.user, infos.collect::<Vec<_>>());
            self.say(&who, result.error_code, result.error_message.as_ref());
        }
    }
}

#[test]
fn rights_are_given_and_taken() {
    let mut script = Script::new(&[]);
    script.allow(vec![
        creation((2, 3, "orders"), "User:alice", 3),
        creation((2, 3, "orders"), "User:alice", 3),
        creation((2, 4, "team-"), "User:bob", 2),
        creation((2, 3, "*"), "User:*", 8),
        creation((4, 3, "kafka-cluster"), "User:root", 2),
    ]);
    script.allow(vec![creation((2, 3, "orders"), "User:alice", 3)]);
    script.show_acls();
    script.disallow(2, Some("team-1"));
    script.disallow(3, Some("orders"));
    script.show_acls();
    script.disallow(0, None);
    let expected = "\
create NONE
create NONE
create NONE
create NONE
create NONE
create NONE
(2, 3, \"*\") [\"User:* 8\"]
(2, 3, \"orders\") [\"User:alice 3\"]
(2, 4, \"team-\") [\"User:bob 2\"]
(4, 3, \"kafka-cluster\") [\"User:root 2\"]
delete [\"*\", \"team-\"] NONE
delete [\"*\", \"team-\"] NONE
delete [\"orders\"] NONE
delete [\"orders\"] NONE
(4, 3, \"kafka-cluster\") [\"User:root 2\"]
delete [] INVALID_REQUEST: The filter has an unknown pattern type: 0.
delete [] INVALID_REQUEST: The filter has an unknown pattern type: 0.
";
    assert_eq!(script.text, expected);
}

#[test]
fn one_request_removes_so_much_or_nothing() {
    let mut script = Script::new(&[]);
    let names: Vec<String> = (0..=ACLS_DELETED_MAX).map(|number| format!("t{number}")).collect();
    script.allow(names.iter().map(|name| creation((2, 3, name), "User:alice", 3)).collect());
    script.text.clear();
    script.disallow(1, None);
    script.disallow(1, Some("t1"));
    let expected = "\
delete [] INVALID_REQUEST: Cannot remove more than 10000 acls in a single delete operation.
delete [] INVALID_REQUEST: Cannot remove more than 10000 acls in a single delete operation.
delete [\"t1\"] NONE
delete [\"t1\"] NONE
";
    assert_eq!(script.text, expected);
    assert_eq!(script.image().acls().len(), ACLS_DELETED_MAX);

    let of = |name: Option<&str>| DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: name.map(Str::from),
        pattern_type_filter: 1,
        principal_filter: Some("User:nobody".into()),
        operation: 1,
        permission_type: 1,
        ..DeleteAclsFilter::default()
    };
    let mut refused = |filter: DeleteAclsFilter| {
        let filters = vec![filter; ACLS_COMPARED_MAX / ACLS_DELETED_MAX + 1];
        let request = DeleteAclsRequest { filters, ..DeleteAclsRequest::default() };
        let response = script.decide(|controller, _| controller.delete_acls(&request));
        response.filter_results.iter().filter(|result| result.error_code != 0).count()
    };
    assert_eq!((refused(of(None)), refused(of(Some("t2")))), (101, 0));
}

#[test]
fn entries_that_make_no_sense() {
    let mut script = Script::new(&[]);
    script.allow(vec![
        creation((1, 3, "a"), "User:alice", 3),
        creation((2, 1, "a"), "User:alice", 3),
        creation((2, 3, "a"), "User:alice", 1),
        creation((2, 3, ""), "User:alice", 3),
        creation((4, 3, "mine"), "User:alice", 3),
        creation((2, 3, "a"), "alice", 3),
        creation((2, 3, &"a".repeat(4096)), "User:alice", 3),
    ]);
    let expected = "\
create INVALID_REQUEST: Invalid resource type 1.
create INVALID_REQUEST: Invalid pattern type 1.
create INVALID_REQUEST: Invalid operation 1.
create INVALID_REQUEST: Resource name should not be empty.
create INVALID_REQUEST: The only valid name for the CLUSTER resource is kafka-cluster.
create INVALID_REQUEST: The principal 'alice' is not of the form TYPE:NAME, such as User:alice.
create INVALID_REQUEST: The names in an entry may take 4096 bytes together.
";
    assert_eq!(script.text, expected);
    assert!(script.image().acls().is_empty());
}

fn from(host: &str) -> AclCreation {
    AclCreation { host: host.into(), ..creation((2, 3, "a"), "User:alice", 3) }
}

#[test]
fn hosts_that_would_match_nobody_are_refused() {
    let hosts = [
        "",
        "db1",
        "localhost",
        "10.0.0.*",
        " 10.0.0.1",
        "10.0.0.1:9092",
        "10.0.0.1,10.0.0.2",
        "10.0.0.256",
        "10.0.0/8",
        "10.0.0.0/",
        "/8",
        "10.0.0.0/33",
        "10.0.0.0/+8",
        "10.0.0.0/8/8",
        "10.0.0.0/255.0.0.0",
        "::1/129",
        "*/0",
        "::ffff:1.2.3.4/95",
    ];
    for host in hosts {
        let mut script = Script::new(&[]);
        script.allow(vec![from(host)]);
        let expected = format!("create INVALID_REQUEST: The host '{host}' would match no client.");
        assert!(script.text.starts_with(&expected) && script.image().acls().is_empty(), "{}", script.text);
    }
}

#[test]
fn an_entry_may_name_an_address_in_any_spelling_or_a_network() {
    let mut script = Script::with_brokers(1, &[]);
    script.allow(["*", "10.0.0.1", "0::1", "10.0.0.0/8", "::ffff:10.0.0.1"].map(from).to_vec());
    assert_eq!(script.image().acls().len(), 5, "{}", script.text);
}

#[test]
fn a_salted_password_must_be_as_long_as_the_hash() {
    let mut script = Script::new(&[]);
    for (mechanism, length) in [(1, 0), (1, 31), (1, 64), (2, 32), (2, 65)] {
        let upsertion = ScramCredentialUpsertion {
            name: "alice".into(),
            mechanism,
            iterations: 4096,
            salt: vec![1; 16].into(),
            salted_password: vec![1; length].into(),
            ..ScramCredentialUpsertion::default()
        };
        let request = AlterUserScramCredentialsRequest { upsertions: vec![upsertion], ..Default::default() };
        let response = script.decide(|controller, _| controller.alter_user_scram_credentials(&request));
        assert_eq!(response.results[0].error_code, ErrorCode::UnacceptableCredential.code(), "{length}");
    }
    assert!(script.image().users().is_empty());
}

#[test]
fn users_get_and_lose_passwords() {
    let mut script = Script::new(&[]);
    script.alter_users(&[], &[("alice", 1, 4096), ("alice", 2, 8192), ("bob", 1, 4096)]);
    let stored = script.image().users()["alice"][&ScramMechanism::Sha512].clone();
    assert_eq!(stored, ScramCredential::new(ScramMechanism::Sha512, &[9; 64], &[7; 16], 8192));
    script.alter_users(&[("bob", 1), ("alice", 1), ("nobody", 1)], &[]);
    script.show_users(&[]);
    script.show_users(&["alice", "bob", "carol", "carol"]);
    script.alter_users(
        &[("alice", 2)],
        &[("alice", 2, 4096), ("few", 1, 4095), ("many", 1, 16385), ("", 1, 4096), ("odd", 3, 4096)],
    );
    let expected = "\
alice NONE
bob NONE
alice NONE
bob NONE
nobody RESOURCE_NOT_FOUND: Attempt to delete a user credential that does not exist.
alice has [(2, 8192)] NONE
alice has [(2, 8192)] NONE
bob has [] RESOURCE_NOT_FOUND: Attempt to describe a user credential that does not exist: bob
carol has [] DUPLICATE_RESOURCE: Cannot describe SCRAM credentials for the same user twice in a single request: carol
 UNACCEPTABLE_CREDENTIAL: Username must not be empty, nor too long.
alice DUPLICATE_RESOURCE: A user credential cannot be altered twice in the same request.
few UNACCEPTABLE_CREDENTIAL: Too few iterations.
many UNACCEPTABLE_CREDENTIAL: Too many iterations.
odd UNSUPPORTED_SASL_MECHANISM: Unknown SCRAM mechanism.
";
    assert_eq!(script.text, expected);
    assert_eq!(script.image().users().len(), 1, "alice keeps what she has");
}

#[test]
fn that_there_was_a_user_is_never_forgotten() {
    let mut script = Script::new(&[]);
    script.alter_users(&[("nobody", 1)], &[]);
    assert!(!script.image().had_users());
    script.alter_users(&[], &[("alice", 1, 4096)]);
    script.alter_users(&[("alice", 1)], &[]);
    let brokers = alter_configs::AlterConfigsResource { resource_type: 4, ..Default::default() };
    let request = alter_configs::AlterConfigsRequest { resources: vec![brokers], ..Default::default() };
    script.decide(|controller, _| controller.alter_configs(&request));
    assert!(script.image().users().is_empty() && script.image().had_users());
}

#[test]
fn first_users_do_not_come_where_there_was_one() {
    let mut script = Script::new(&[]);
    let upsertion = ScramCredentialUpsertion {
        name: "admin".into(),
        mechanism: 1,
        iterations: 4096,
        salt: vec![1; 16].into(),
        salted_password: vec![1; 32].into(),
        ..ScramCredentialUpsertion::default()
    };
    let request = AlterUserScramCredentialsRequest {
        upsertions: vec![upsertion],
        first_only: true,
        ..AlterUserScramCredentialsRequest::default()
    };
    let begin = |script: &mut Script| {
        let response = script.decide(|controller, _| controller.alter_user_scram_credentials(&request));
        let [result] = &response.results[..] else { panic!("{response:?}") };
        script.say("admin", result.error_code, result.error_message.as_ref());
    };
    begin(&mut script);
    script.alter_users(&[], &[("admin", 1, 8192)]);
    begin(&mut script);
    script.show_users(&["admin"]);
    script.alter_users(&[("admin", 1)], &[]);
    begin(&mut script);
    let expected = "\
admin NONE
admin NONE
admin OPERATION_NOT_ATTEMPTED: The cluster has users, or had some.
admin has [(1, 8192)] NONE
admin NONE
admin OPERATION_NOT_ATTEMPTED: The cluster has users, or had some.
";
    assert_eq!(script.text, expected);
}

#[test]
fn a_snapshot_has_users_and_rights() {
    let mut script = Script::new(&[]);
    script.allow(vec![creation((2, 3, "orders"), "User:alice", 3), creation((2, 4, "t"), "User:bob", 2)]);
    script.alter_users(&[], &[("alice", 1, 4096), ("bob", 2, 4096)]);
    let image = script.remade();
    assert_eq!(&image, script.image());
    let between = MetadataDelta::between(&MetadataImage::default(), &image);
    assert_eq!((between.acls_changed, between.users_changed.len()), (true, 2));
    assert!(MetadataDelta::between(&image, &image).is_empty());
    let removed = MetadataDelta::between(&image, &MetadataImage::default()).credentials_removed;
    assert!(image.users().keys().all(|user| removed.iter().any(|(name, _)| name == user)));
}
