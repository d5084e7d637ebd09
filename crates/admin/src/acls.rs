//! Lists, checks, matches and changes many ACLs.

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::{self, check};
use ottla_client_sdk::{
    Acl, AclFilter, Admin, Client, Error, ErrorCode, Operation, PatternType, ResourceType,
};
use ottla_protocol::acl::Hosts;
use ottla_protocol::generated::delete_acls::{DeleteAclsFilter, DeleteAclsRequest, DeleteAclsResponse};

use crate::principals::{check_characters, check_principal};

/// The most ACLs that one request adds or removes.
pub const ACLS_PER_REQUEST: usize = 500;
const DELETE_ACLS_VERSIONS: (i16, i16) = (1, 3);

/// The operations that requests need on each resource type, as in Kafka. Delete on the cluster allows the deletion of any topic.
const OPERATIONS: [(ResourceType, &[Operation]); 6] = {
    use Operation::{
        Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe, DescribeConfigs,
        DescribeTokens, IdempotentWrite, Read, TwoPhaseCommit, Write,
    };
    [
        (ResourceType::Topic, &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]),
        (ResourceType::Group, &[Read, Delete, Describe, DescribeConfigs, AlterConfigs]),
        (
            ResourceType::Cluster,
            &[Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs, ClusterAction, IdempotentWrite],
        ),
        (ResourceType::TransactionalId, &[Write, Describe, TwoPhaseCommit]),
        (ResourceType::DelegationToken, &[Describe]),
        (ResourceType::User, &[CreateTokens, DescribeTokens]),
    ]
};

/// All ACLs, sorted. `None` without an authorizer.
///
/// # Errors
/// Errors that the cluster returns.
pub async fn list(admin: &Admin) -> Result<Option<Vec<Acl>>, Error> {
    match admin.list_acls(&AclFilter::all()).await {
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Ok(None),
        listed => listed.map(Some),
    }
}

/// Refuses to add an entry that would match nobody or nothing. Brokers accept most of them.
///
/// # Errors
/// A text that says what to write instead.
pub fn check_effect(acl: &Acl) -> Result<(), String> {
    check_principal(&acl.principal)?;
    check_resource(acl.resource_type, acl.pattern_type, &acl.resource)?;
    check_operation(acl.resource_type, acl.operation)?;
    match Hosts::parse(&acl.host) {
        Some(_) => Ok(()),
        None => Err(format!("the host {:?} is not an IP address, a network or *", acl.host)),
    }
}

/// The part of [`check_effect`] that concerns the operation.
///
/// # Errors
/// A text that lists the operations of this resource type.
pub fn check_operation(kind: ResourceType, operation: Operation) -> Result<(), String> {
    match OPERATIONS.iter().find(|(of, _)| *of == kind) {
        Some((_, operations)) if operation != Operation::All && !operations.contains(&operation) => {
            let names = Vec::from_iter(operations.iter().map(|it| it.name()));
            Err(format!(
                "the operation {} does not apply to the resource type {}, which has {} and ALL",
                operation.name(),
                kind.name(),
                names.join(", ")
            ))
        }
        _ => Ok(()),
    }
}

/// The part of [`check_effect`] that concerns the resource.
///
/// # Errors
/// A text that says what to write instead.
pub fn check_resource(kind: ResourceType, pattern: PatternType, name: &str) -> Result<(), String> {
    check_characters("resource name", name)?;
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (pattern, name) == (PatternType::Literal, "*") {
        Ok(())
    } else if name.contains('*') {
        Err(format!(
            "* is not a wildcard in the {} name {name:?}: an ACL matches one name, a prefix (PREFIXED), or all names (LITERAL *)",
            pattern.name()
        ))
    } else if kind == ResourceType::Topic && !name.bytes().all(is_legal) {
        Err(format!("{name:?} is not valid in a topic name: name each topic separately"))
    } else {
        Ok(())
    }
}

pub fn applies_to(acl: &Acl, topic: &str) -> bool {
    acl.resource_type == ResourceType::Topic && matches_name(acl, topic)
}

pub fn matches_name(acl: &Acl, name: &str) -> bool {
    match acl.pattern_type {
        PatternType::Literal => acl.resource == "*" || acl.resource == name,
        PatternType::Prefixed => name.starts_with(&acl.resource),
    }
}

/// Removes exactly these ACLs, in one request. Those that do not exist are no error.
///
/// # Errors
/// The first refusal.
pub fn remove<'a>(client: &'a Client, acls: &'a [Acl]) -> BoxFuture<'a, Result<(), Error>> {
    let filters = acls.iter().map(|acl| DeleteAclsFilter {
        resource_type_filter: acl.resource_type.code(),
        resource_name_filter: Some(acl.resource.as_str().into()),
        pattern_type_filter: acl.pattern_type.code(),
        principal_filter: Some(acl.principal.as_str().into()),
        host_filter: Some(acl.host.as_str().into()),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
        ..DeleteAclsFilter::default()
    });
    let request = DeleteAclsRequest { filters: filters.collect(), ..DeleteAclsRequest::default() };
    let judge = |response: &DeleteAclsResponse| {
        for (acl, result) in acls.iter().zip(&response.filter_results) {
            let of_matches = result.matching_acls.iter().map(|it| (it.error_code, &it.error_message));
            for (code, message) in of_matches.chain([(result.error_code, &result.error_message)]) {
                let message = message.as_ref().map(ToString::to_string);
                check(code, |code| Error::Refused { what: acl.to_string(), code, message })?;
            }
        }
        Ok(())
    };
    Box::pin(async move {
        internals::ask_controller(client, &request, DELETE_ACLS_VERSIONS, judge).await.map(drop)
    })
}
