//! DeleteAcls: removes the entries that match filters.

use std::collections::BTreeSet;

use ottla_cluster::acl::{AclFilter, AclRef};
use ottla_cluster::limits::{ACLS_COMPARED_MAX, ACLS_DELETED_MAX};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::delete_acls::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest, DeleteAclsResponse,
};
use ottla_protocol::generated::records::RemoveAccessControlEntryRecord;
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

use super::{Controller, Outcome, Refusal, code_and_message};

impl Controller<'_> {
    /// Removes the entries that match the filters. An entry that matches several filters is returned for each, and removed once. If too
    /// many entries match, none is removed, as in Kafka: a client might overlook that some remain.
    pub fn delete_acls(&mut self, request: &DeleteAclsRequest) -> Outcome<DeleteAclsResponse> {
        let (ids, filter_results) = self.meant(request).unwrap_or_else(|refusal| {
            let (error_code, error_message) = code_and_message(refusal);
            let refused =
                DeleteAclsFilterResult { error_code, error_message, ..DeleteAclsFilterResult::default() };
            (BTreeSet::new(), vec![refused; request.filters.len()])
        });
        let remove =
            |id| RemoveAccessControlEntryRecord { id, ..RemoveAccessControlEntryRecord::default() }.into();
        let records: Vec<_> = ids.into_iter().map(remove).collect();
        self.apply_records(&records);
        Outcome { records, response: DeleteAclsResponse { filter_results, ..DeleteAclsResponse::default() } }
    }

    /// The ids of the matching entries, and the result for each filter.
    fn meant(
        &self,
        request: &DeleteAclsRequest,
    ) -> Result<(BTreeSet<Uuid>, Vec<DeleteAclsFilterResult>), Refusal> {
        let (mut ids, mut named, mut compared) = (BTreeSet::new(), 0, 0);
        let mut results = Vec::with_capacity(request.filters.len());
        for filter in &request.filters {
            if compared >= ACLS_COMPARED_MAX {
                let text = "There are too many entries for so many filters: use several requests.";
                return Err((ErrorCode::InvalidRequest, text.to_owned()));
            }
            let mut result = DeleteAclsFilterResult::default();
            match AclFilter::of_delete(filter) {
                Ok(filter) => {
                    let candidates = filter.candidates(self.image.acls()).inspect(|_| compared += 1);
                    for acl in candidates.filter(|acl| filter.matches(acl)) {
                        if named == ACLS_DELETED_MAX {
                            let text = format!(
                                "Cannot remove more than {ACLS_DELETED_MAX} acls in a single delete operation."
                            );
                            return Err((ErrorCode::InvalidRequest, text));
                        }
                        named += 1;
                        ids.insert(acl.id);
                        result.matching_acls.push(matching(&acl));
                    }
                }
                Err(refusal) => (result.error_code, result.error_message) = code_and_message(refusal),
            }
            results.push(result);
        }
        Ok((ids, results))
    }
}

fn matching(acl: &AclRef<'_>) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        resource_type: acl.resource_type.code(),
        resource_name: Str::from(acl.name),
        pattern_type: acl.pattern_type.code(),
        principal: Str::from(&acl.rule.principal),
        host: Str::from(&acl.rule.host),
        operation: acl.rule.operation.code(),
        permission_type: acl.rule.permission.code(),
        ..DeleteAclsMatchingAcl::default()
    }
}
