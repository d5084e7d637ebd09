//! Adds access control entries and quotas to a target.

pub(super) mod review;
pub(super) mod revocations;

use std::collections::BTreeMap;

use crc_fast::CrcAlgorithm;
use ottla_admin::acls::ACLS_PER_REQUEST;
pub(super) use ottla_admin::acls::list as list_acls;
use ottla_client_sdk::internals::CollectMap as _;
use ottla_client_sdk::{
    self as sdk, Acl, Admin, Client, ErrorCode, PatternType, Quota, QuotaEntity, ResourceType,
};
use ottla_protocol::acl::Hosts;

use crate::error::Error;
use crate::model::Catalog;
use crate::options::Selection;
use crate::report::{Lack, Note};

/// The notes of [`add_acls`] and [`add_quotas`], as far as they can be foreseen. Changes nothing.
pub(super) async fn check(client: &Client, catalog: &Catalog) -> Result<Vec<Note>, Error> {
    Ok(Missing::on(&client.admin(), &catalog.acls, &catalog.quotas).await?.notes)
}

/// If it `needs_denials`, it fails when the target refuses a denial for topics.
pub(super) async fn add_acls(
    client: &Client,
    wanted: &[Acl],
    needs_denials: bool,
) -> Result<Vec<Note>, Error> {
    let admin = client.admin();
    let Missing { acls, mut notes, .. } = Missing::on(&admin, wanted, &[]).await?;
    for acls in acls.chunks(ACLS_PER_REQUEST) {
        if refusal(admin.create_acls(acls).await)?.is_none() {
            continue;
        }
        // The error names only the first one.
        for acl in acls {
            let Some(why) = refusal(admin.create_acls(std::slice::from_ref(acl)).await)? else { continue };
            if needs_denials
                && acl.permission == sdk::Permission::Deny
                && acl.resource_type == ResourceType::Topic
            {
                return Err(Error::Refused(format!(
                    "the target refuses the ACL \"{acl}\" ({why}), so no records are copied: remove the cause, or use \
                     --allow-wider-access"
                )));
            }
            notes.push(acl_note(acl, &why).unmirrored().lacking(Lack::Acls));
        }
    }
    Ok(notes)
}

/// Stands for an entry in the list of those that a source has had. It is stored, and must not change.
pub(crate) fn fingerprint(acl: &Acl) -> u64 {
    let Acl { resource_type, pattern_type, resource, principal, host, operation, permission, .. } = acl;
    let text = format!(
        "{resource_type}\0{pattern_type}\0{resource}\0{principal}\0{host}\0{operation}\0{permission}"
    );
    crc_fast::checksum(CrcAlgorithm::Crc64Nvme, text.as_bytes())
}

pub(super) async fn add_quotas(client: &Client, wanted: &[Quota]) -> Result<Vec<Note>, Error> {
    let admin = client.admin();
    let Missing { quotas, mut notes, .. } = Missing::on(&admin, &[], wanted).await?;
    for Quota { entity, key, value, .. } in quotas {
        let refused = refusal(admin.set_quotas(entity, &[(*key, *value)]).await)?;
        notes.extend(refused.map(|why| {
            let problem = format!("{}={value} is not copied: {why}", key.name());
            Note::new(format!("quota of {entity}"), problem, "set it on the target with `ottla quota set`")
                .lacking(Lack::Quotas)
        }));
    }
    Ok(notes)
}

/// Whether an entry can apply to what is selected. `topics` and `groups` are names that the source has.
pub(super) fn concerns(acl: &Acl, selection: &Selection, topics: &[&str], groups: &[&str]) -> bool {
    let (pattern, names) = match acl.resource_type {
        ResourceType::Topic => (&selection.topics, topics),
        ResourceType::Group => (&selection.groups, groups),
        // Any producer or administrator may have to do with the selection.
        ResourceType::Cluster
        | ResourceType::TransactionalId
        | ResourceType::DelegationToken
        | ResourceType::User => {
            return true;
        }
    };
    let Some(is_selected) = pattern else { return true };
    is_selected(&acl.resource)
        || match acl.pattern_type {
            PatternType::Literal => acl.resource == "*",
            PatternType::Prefixed => {
                names.iter().any(|name| name.starts_with(&acl.resource) && is_selected(name))
            }
        }
}

/// What a target lacks of a catalog.
#[derive(Default)]
struct Missing<'a> {
    acls: Vec<Acl>,
    quotas: Vec<&'a Quota>,
    notes: Vec<Note>,
}

impl<'a> Missing<'a> {
    async fn on(admin: &Admin, acls: &[Acl], quotas: &'a [Quota]) -> Result<Missing<'a>, Error> {
        let mut missing = Missing::default();
        if !acls.is_empty() {
            missing.find_acls(acls, list_acls(admin).await.map_err(Error::Target)?.as_deref());
        }
        if !quotas.is_empty() {
            match admin.list_quotas(&QuotaEntity::default()).await {
                Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                    missing.notes.push(
                        Note::new(
                            "quotas",
                            "they are not copied: the target's user lacks AlterConfigs on the cluster",
                            "grant that permission and run the command again, or use `ottla quota set`",
                        )
                        .unmirrored()
                        .lacking(Lack::Quotas),
                    );
                }
                present => missing.find_quotas(quotas, &present.map_err(Error::Target)?),
            }
        }
        Ok(missing)
    }

    /// `present` is sorted, and `None` without an authorizer.
    fn find_acls(&mut self, wanted: &[Acl], present: Option<&[Acl]>) {
        let Some(present) = present else {
            return self.notes.push(note_of_no_authorizer());
        };
        for acl in wanted.iter().filter(|acl| present.binary_search(acl).is_err()) {
            match Hosts::parse(&acl.host) {
                Some(_) => self.acls.push(acl.clone()),
                None => self
                    .notes
                    .push(acl_note(acl, "its host is not an IP address, so it applies to no client")),
            }
        }
        // Denials first, so that nobody may do more than on the source for a moment, or after an interruption.
        self.acls.sort_by_key(|acl| acl.permission != sdk::Permission::Deny);
    }

    fn find_quotas(&mut self, wanted: &'a [Quota], present: &[Quota]) {
        let present: BTreeMap<_, _> =
            present.iter().map(|quota| ((&quota.entity, quota.key), quota.value)).collect_map();
        for quota in wanted {
            match present.get(&(&quota.entity, quota.key)) {
                None => self.quotas.push(quota),
                Some(value) if *value == quota.value => {}
                Some(value) => self.notes.push(
                    Note::new(
                        format!("quota of {}", quota.entity),
                        format!(
                            "the target keeps its {}={value}, the source has {}",
                            quota.key.name(),
                            quota.value
                        ),
                        "change it with `ottla quota set`, if the source's value is correct",
                    )
                    .unmirrored(),
                ),
            }
        }
    }
}

pub(super) fn note_of_no_authorizer() -> Note {
    Note::new(
        "access control",
        "THE TARGET HAS NO AUTHORIZER: every client may read, write and delete everything there, and the source's ACLs \
         are not copied",
        "set authorizer.class.name and super.users on the target, and run the command again before clients write \
         there; or use --no-acls",
    ).of_access()
}

fn acl_note(acl: &Acl, why: &str) -> Note {
    Note::new(
        format!("ACL \"{acl}\""),
        format!("it is not copied: {why}"),
        "add a replacement with `ottla acl add`",
    )
}

/// Why the target refuses. If it does not answer, that is an error.
fn refusal(result: Result<(), sdk::Error>) -> Result<Option<String>, Error> {
    match result {
        Ok(()) => Ok(None),
        Err(sdk::Error::Refused { code, message, .. }) if !code.is_retriable() => {
            Ok(Some(message.unwrap_or_else(|| code.name().to_owned())))
        }
        Err(error) => Err(Error::Target(error)),
    }
}

#[cfg(test)]
mod tests {
    use ottla_client_sdk::Operation;

    use super::*;

    fn allow(resource_type: ResourceType, name: &str) -> Acl {
        Acl::allow("User:a", Operation::Read, resource_type, name)
    }

    #[test]
    fn a_selection_takes_the_entries_that_can_concern_it() {
        let selection = Selection {
            topics: Some(Box::new(|name| name.starts_with("orders"))),
            groups: Some(Box::new(|name| name == "billing")),
            ..Selection::default()
        };
        let is_taken = |acl: Acl| concerns(&acl, &selection, &["orders-eu"], &["billing", "shipping"]);
        let (topic, group) =
            (|name| allow(ResourceType::Topic, name), |name| allow(ResourceType::Group, name));
        let taken = [topic("*"), topic("orders-us"), topic("ord").prefixed(), group("bill").prefixed()];
        assert_eq!(taken.map(is_taken), [true; 4]);
        let left = [topic("ord"), topic("*").prefixed(), group("shipping"), group("ship").prefixed()];
        assert_eq!(left.map(is_taken), [false; 4]);
        assert!(is_taken(allow(ResourceType::TransactionalId, "pay")));
        assert!(concerns(&topic("absent"), &Selection::default(), &[], &[]));
    }

    #[test]
    fn missing_entries_are_added_with_the_denials_first() {
        let [there, new] = ["a", "b"].map(|name| allow(ResourceType::Topic, name));
        let denial = Acl::deny("User:a", Operation::Read, ResourceType::Topic, "c");
        let wanted = [there.clone(), new.clone(), new.clone().from_host("db.example"), denial.clone()];
        let mut missing = Missing::default();
        missing.find_acls(&wanted, Some(&[there]));
        assert_eq!(missing.acls, [denial, new]);
        assert!(matches!(&missing.notes[..], [note] if note.subject.contains("db.example")));
    }

    #[test]
    fn a_fingerprint_stays_what_standbys_have_stored() {
        assert_eq!(fingerprint(&allow(ResourceType::Topic, "a")), 16_378_888_874_930_974_088);
    }

    #[test]
    fn a_target_without_an_authorizer_gets_a_loud_note() {
        let mut missing = Missing::default();
        missing.find_acls(&[allow(ResourceType::Topic, "a")], None);
        assert!(missing.acls.is_empty());
        assert!(matches!(&missing.notes[..], [note] if note.problem.contains("NO AUTHORIZER")));
    }
}
