//! Users and access control entries in the image: how records change them, and the records that recreate them for a snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::generated::records::{
    AccessControlEntryRecord, RemoveAccessControlEntryRecord, RemoveUserScramCredentialRecord,
    UserScramCredentialRecord,
};
use ottla_protocol::ids::Uuid;
use ottla_protocol::sasl::{ScramCredential, ScramMechanism};

use super::snapshot::config_record;
use super::{ApplyError, MetadataDelta, MetadataImage, MetadataRecord, Resource};
use crate::acl::{Acl, AclRule, Operation, PatternType, Permission, ResourcePattern, ResourceType};

/// SCRAM credentials by user name.
pub type Users = BTreeMap<String, BTreeMap<ScramMechanism, ScramCredential>>;

/// Set on all brokers once there has been a user with a password. It is not a broker setting, and is not shown to clients.
pub const HAD_USERS: &str = "ottla.had.users";

impl MetadataImage {
    /// Whether there is, or ever was, a user with a password. Metadata from before this was recorded may have forgotten deleted users.
    #[must_use]
    pub fn had_users(&self) -> bool {
        !self.users.is_empty() || self.users_note().is_none()
    }

    /// The record that permanently notes that there was a user; `None` when this has been noted.
    pub fn users_note(&self) -> Option<MetadataRecord> {
        let is_noted = self.config(&Resource::Brokers).contains_key(HAD_USERS);
        (!is_noted).then(|| config_record(&Resource::Brokers, HAD_USERS, "true"))
    }

    pub(super) fn add_acl(
        &mut self,
        record: &AccessControlEntryRecord,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        let acl = read_acl(record).ok_or_else(|| {
            ApplyError(format!("access control entry {} has a kind that is not known", record.id))
        })?;
        Arc::make_mut(&mut self.acls).insert(record.id, acl);
        delta.acls_changed = true;
        Ok(())
    }

    pub(super) fn remove_acl(
        &mut self,
        record: &RemoveAccessControlEntryRecord,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        if !Arc::make_mut(&mut self.acls).remove(&record.id) {
            return Err(ApplyError(format!("there is no access control entry {}", record.id)));
        }
        delta.acls_changed = true;
        Ok(())
    }

    pub(super) fn set_credential(
        &mut self,
        record: &UserScramCredentialRecord,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        let mechanism = known_mechanism(record.mechanism)?;
        let credential = ScramCredential {
            mechanism,
            salt: record.salt.to_vec(),
            iterations: u32::try_from(record.iterations).unwrap_or(0),
            stored_key: record.stored_key.to_vec(),
            server_key: record.server_key.to_vec(),
        };
        let user = record.name.as_str().to_owned();
        Arc::make_mut(&mut self.users).entry(user.clone()).or_default().insert(mechanism, credential);
        delta.users_changed.insert(user);
        Ok(())
    }

    pub(super) fn remove_credential(
        &mut self,
        record: &RemoveUserScramCredentialRecord,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        let mechanism = known_mechanism(record.mechanism)?;
        let user = record.name.as_str();
        let users = Arc::make_mut(&mut self.users);
        let credentials = users.get_mut(user);
        if credentials.is_none_or(|credentials| credentials.remove(&mechanism).is_none()) {
            return Err(ApplyError(format!("{user} has no credential for {}", mechanism.name())));
        }
        if users.get(user).is_some_and(BTreeMap::is_empty) {
            users.remove(user);
        }
        delta.users_changed.insert(user.to_owned());
        delta.credentials_removed.insert((user.to_owned(), mechanism));
        Ok(())
    }

    /// Records that recreate the users and access control entries in an empty image.
    pub(super) fn access_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let acls = self.acls.iter().map(|acl| acl_record(acl.id, acl.to_acl()));
        let users = self.users.iter();
        let credentials = users.flat_map(|(user, credentials)| {
            credentials.values().map(move |credential| credential_record(user, credential))
        });
        acls.chain(credentials)
    }
}

/// The record that adds this entry.
pub fn acl_record(id: Uuid, acl: Acl) -> MetadataRecord {
    let record = AccessControlEntryRecord {
        id,
        resource_type: acl.resource.resource_type.code(),
        resource_name: acl.resource.name.into(),
        pattern_type: acl.resource.pattern_type.code(),
        principal: acl.rule.principal.into(),
        host: acl.rule.host.into(),
        operation: acl.rule.operation.code(),
        permission_type: acl.rule.permission.code(),
        ..AccessControlEntryRecord::default()
    };
    record.into()
}

/// The record that gives a user this credential.
pub fn credential_record(user: &str, credential: &ScramCredential) -> MetadataRecord {
    let record = UserScramCredentialRecord {
        name: user.into(),
        mechanism: credential.mechanism.code(),
        salt: Bytes::copy_from_slice(&credential.salt),
        stored_key: Bytes::copy_from_slice(&credential.stored_key),
        server_key: Bytes::copy_from_slice(&credential.server_key),
        iterations: i32::try_from(credential.iterations).unwrap_or(i32::MAX),
        ..UserScramCredentialRecord::default()
    };
    record.into()
}

fn read_acl(record: &AccessControlEntryRecord) -> Option<Acl> {
    let resource = ResourcePattern {
        resource_type: ResourceType::from_code(record.resource_type)?,
        pattern_type: PatternType::from_code(record.pattern_type)?,
        name: record.resource_name.as_str().to_owned(),
    };
    let rule = AclRule {
        principal: record.principal.as_str().to_owned(),
        host: record.host.as_str().to_owned(),
        operation: Operation::from_code(record.operation)?,
        permission: Permission::from_code(record.permission_type)?,
    };
    Some(Acl { resource, rule })
}

fn known_mechanism(code: i8) -> Result<ScramMechanism, ApplyError> {
    let known = ScramMechanism::from_code(code);
    known.ok_or_else(|| ApplyError(format!("a credential has the unknown SCRAM mechanism {code}")))
}
