//! CreateAcls: adds access control entries.

use ottla_cluster::acl::{
    Acl, AclRule, CLUSTER_NAME, Hosts, Operation, PatternType, Permission, Principal, ResourcePattern,
    ResourceType,
};
use ottla_cluster::image::acl_record;
use ottla_cluster::limits::ACL_BYTES_MAX;
use std::collections::BTreeSet;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::create_acls::{
    AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse,
};
use ottla_protocol::ids::Uuid;
use ottla_protocol::text::printable;

use super::quota::RequestBudget;
use super::{Context, Controller, Outcome, Refusal, code_and_message};

impl Controller<'_> {
    /// Adds each entry independently. An entry that exists already is a success without a change.
    pub fn create_acls(
        &mut self,
        request: &CreateAclsRequest,
        context: &mut Context<'_>,
    ) -> Outcome<CreateAclsResponse> {
        let (mut records, mut results) = (Vec::new(), Vec::with_capacity(request.creations.len()));
        let (mut made, mut budget): (BTreeSet<Acl>, _) = (BTreeSet::new(), RequestBudget::default());
        let mut add = |acl: Acl| -> Result<(), Refusal> {
            if !self.image.acls().contains(&acl) && !made.contains(&acl) {
                records.extend(budget.charge(vec![acl_record(self.new_acl_id(context), acl.clone())])?);
                made.insert(acl);
            }
            Ok(())
        };
        for creation in &request.creations {
            let mut result = AclCreationResult::default();
            if let Err(refusal) = read(creation).and_then(&mut add) {
                (result.error_code, result.error_message) = code_and_message(refusal);
            }
            results.push(result);
        }
        self.apply_records(&records);
        Outcome { records, response: CreateAclsResponse { results, ..CreateAclsResponse::default() } }
    }

    fn new_acl_id(&self, context: &mut Context<'_>) -> Uuid {
        // Ids within one request are not compared with each other: they come from one source of random numbers, which does not repeat
        // one.
        loop {
            let bits = (u128::from((context.entropy)()) << 64) | u128::from((context.entropy)());
            let id = Uuid(bits.to_be_bytes());
            if !id.is_zero() && !self.image.acls().contains_id(&id) {
                break id;
            }
        }
    }
}

/// Reads the entry to create, and copies the names that it borrows.
fn read(creation: &AclCreation) -> Result<Acl, Refusal> {
    let invalid = |what: &str, code: i8| (ErrorCode::InvalidRequest, format!("Invalid {what} {code}."));
    let resource_type = ResourceType::from_code(creation.resource_type)
        .ok_or_else(|| invalid("resource type", creation.resource_type))?;
    let pattern_type = PatternType::from_code(creation.resource_pattern_type)
        .ok_or_else(|| invalid("pattern type", creation.resource_pattern_type))?;
    let operation =
        Operation::from_code(creation.operation).ok_or_else(|| invalid("operation", creation.operation))?;
    let permission = Permission::from_code(creation.permission_type)
        .ok_or_else(|| invalid("permission type", creation.permission_type))?;
    let name = creation.resource_name.as_str();
    if name.is_empty() {
        return Err((ErrorCode::InvalidRequest, "Resource name should not be empty.".to_owned()));
    }
    if resource_type == ResourceType::Cluster && name != CLUSTER_NAME {
        let text = format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}.");
        return Err((ErrorCode::InvalidRequest, text));
    }
    let principal = creation.principal.as_str();
    if Principal::parse(principal).is_none() {
        let text = format!("The principal '{principal}' is not of the form TYPE:NAME, such as User:alice.");
        return Err((ErrorCode::InvalidRequest, text));
    }
    if name.len() + principal.len() + creation.host.len() > ACL_BYTES_MAX {
        let text = format!("The names in an entry may take {ACL_BYTES_MAX} bytes together.");
        return Err((ErrorCode::InvalidRequest, text));
    }
    // Kafka takes a name, and never matches it: a denial would silently have no effect.
    if Hosts::parse(&creation.host).is_none() {
        let text = format!(
            "The host '{}' would match no client. Use an address, a network such as 10.0.0.0/8, or * for all.",
            printable(&creation.host)
        );
        return Err((ErrorCode::InvalidRequest, text));
    }
    Ok(Acl {
        resource: ResourcePattern { resource_type, pattern_type, name: name.to_owned() },
        rule: AclRule {
            principal: principal.to_owned(),
            host: creation.host.as_str().to_owned(),
            operation,
            permission,
        },
    })
}
