//! Changes of users and ACLs.

use std::collections::BTreeSet;
use std::fmt;

use ottla_cluster::acl::{Operation, PatternType, Permission, ResourceType};
use ottla_protocol::generated::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
};
use ottla_protocol::generated::create_acls::{CreateAclsRequest, CreateAclsResponse};
use ottla_protocol::generated::delete_acls::{DeleteAclsRequest, DeleteAclsResponse};
use ottla_protocol::sasl::ScramMechanism;
use ottla_protocol::wire::Str;

use super::{Auditable, Changes, Resource, cut};

/// How many of the resources that a filter has matched are named in its event.
const MATCHED_RESOURCES_MAX: usize = 20;

impl Auditable for AlterUserScramCredentialsRequest {
    type Response = AlterUserScramCredentialsResponse;

    fn describe(&self, changes: &mut Changes) {
        let removed = self.deletions.iter().map(|it| (&it.name, "loses", it.mechanism));
        for (name, verb, code) in
            removed.chain(self.upsertions.iter().map(|it| (&it.name, "gets", it.mechanism)))
        {
            let mechanism = ScramMechanism::from_code(code).map_or("unknown", ScramMechanism::name);
            changes.add_text(Resource::of(ResourceType::User, name), || {
                format!("{:?} {verb} {mechanism}", cut(name))
            });
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        for result in &response.results {
            changes.result(Resource::of(ResourceType::User, &result.user), [result.error_code]);
        }
    }
}

impl Auditable for CreateAclsRequest {
    type Response = CreateAclsResponse;

    fn describe(&self, changes: &mut Changes) {
        for acl in &self.creations {
            let entry = AclText {
                permission: acl.permission_type,
                principal: Some(&acl.principal),
                operation: acl.operation,
                resource: (acl.resource_type, Some(&acl.resource_name), acl.resource_pattern_type),
                host: Some(&acl.host),
            };
            changes.add_next(entry.resources(), entry.to_string());
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        changes.results_in_order(response.results.iter().map(|it| it.error_code));
    }
}

impl Auditable for DeleteAclsRequest {
    type Response = DeleteAclsResponse;

    fn describe(&self, changes: &mut Changes) {
        for filter in &self.filters {
            let entry = AclText {
                permission: filter.permission_type,
                principal: filter.principal_filter.as_ref(),
                operation: filter.operation,
                resource: (
                    filter.resource_type_filter,
                    filter.resource_name_filter.as_ref(),
                    filter.pattern_type_filter,
                ),
                host: filter.host_filter.as_ref(),
            };
            changes.add_next(entry.resources(), entry.to_string());
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        changes.results_in_order(response.filter_results.iter().map(|it| it.error_code));
        // A filter need not name the resources whose ACLs it deletes.
        for (change, result) in changes.list.iter_mut().zip(&response.filter_results) {
            let matched = result.matching_acls.iter().filter_map(|acl| {
                Some(Resource::of(ResourceType::from_code(acl.resource_type)?, &acl.resource_name))
            });
            let further: BTreeSet<Resource> = matched.filter(|it| !change.resources.contains(it)).collect();
            change.resources.extend(further.into_iter().take(MATCHED_RESOURCES_MAX));
            change.text += &format!(", matching ACLs: {}", result.matching_acls.len());
        }
    }
}

/// An access control entry, or a filter for entries, as the log shows it.
struct AclText<'a> {
    permission: i8,
    principal: Option<&'a Str>,
    operation: i8,
    resource: (i8, Option<&'a Str>, i8),
    host: Option<&'a Str>,
}

impl AclText<'_> {
    fn resources(&self) -> Vec<Resource> {
        let (kind, name, _) = self.resource;
        let resource = ResourceType::from_code(kind).zip(name).map(|(kind, name)| Resource::of(kind, name));
        let principal = self.principal.map(|name| Resource::new("Principal", name));
        [resource.unwrap_or_else(Resource::cluster)].into_iter().chain(principal).collect()
    }
}

impl fmt::Display for AclText<'_> {
    /// `Allow "User:alice" Read on Topic "orders" (Literal) from "*"`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn word<T: fmt::Debug>(known: Option<T>) -> String {
            known.map_or_else(|| "any".to_owned(), |known| format!("{known:?}"))
        }
        let name =
            |text: Option<&Str>| text.map_or_else(|| "any".to_owned(), |text| format!("{:?}", cut(text)));
        let (kind, resource, pattern) = self.resource;
        write!(
            f,
            "{} {} {} on {} {} ({}) from {}",
            word(Permission::from_code(self.permission)),
            name(self.principal),
            word(Operation::from_code(self.operation)),
            word(ResourceType::from_code(kind)),
            name(resource),
            word(PatternType::from_code(pattern)),
            name(self.host),
        )
    }
}
