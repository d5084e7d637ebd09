//! Settings of access control: `authorizer.class.name`, `super.users`, `allow.everyone.if.no.acl.found`.

use std::collections::BTreeSet;

use ottla_cluster::acl::{Authorizer, Principal};
use ottla_cluster::config::Key;
use ottla_cluster::config::keys::broker::{self, AUTHORIZER_CLASS_NAME, SUPER_USERS};

use super::{ConfigError, Reader};

/// The authorizer whose rules Ottla implements.
pub const STANDARD: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// Its predecessor, which has the same rules but stores the entries in ZooKeeper.
const WITH_ZOOKEEPER: &str = "kafka.security.authorizer.AclAuthorizer";

/// Reads the rules; `None` if everybody may do everything.
///
/// # Errors
/// An authorizer that Ottla does not have, since everything would be open without it; or a super user without a type.
pub fn read(r: &Reader<'_>) -> Result<Option<Authorizer>, ConfigError> {
    match r.get(AUTHORIZER_CLASS_NAME).trim() {
        "" => return Ok(None),
        STANDARD | WITH_ZOOKEEPER => {}
        _ => {
            let advice = format!("write {STANDARD}, or leave it out to allow everything to all clients");
            return Err(r.bad(AUTHORIZER_CLASS_NAME.name, "Ottla cannot load Java classes", advice));
        }
    }
    let allow_if_no_acl = r.get(broker::ALLOW_EVERYONE_IF_NO_ACL_FOUND);
    Ok(Some(Authorizer { super_users: super_users(r)?, allow_if_no_acl }))
}

/// `super.users`, which apply on controller listeners even without an authorizer.
///
/// # Errors
/// A user without a type.
pub fn super_users(r: &Reader<'_>) -> Result<BTreeSet<Principal>, ConfigError> {
    principals(r, SUPER_USERS)
}

/// A setting with principals that are separated by semicolons.
///
/// # Errors
/// A user without a type.
pub fn principals(r: &Reader<'_>, key: Key<String>) -> Result<BTreeSet<Principal>, ConfigError> {
    let read = Authorizer::parse_super_users(&r.get(key));
    read.map_err(|part| {
        let advice = "write TYPE:NAME with semicolons between them, such as User:admin;User:broker";
        r.bad(key.name, format!("{part:?} is not a principal"), advice)
    })
}

/// Warns users of a Kafka with ZooKeeper that their entries there are not read.
pub fn announce(r: &super::StaticSettings) {
    if r.get(AUTHORIZER_CLASS_NAME.name).is_some_and(|class| class.value.trim() == WITH_ZOOKEEPER) {
        tracing::warn!(
            "{AUTHORIZER_CLASS_NAME}={WITH_ZOOKEEPER} is treated as {STANDARD}: the rules are the same, but entries in ZooKeeper are not read; create the access control entries again (kafka-acls --add, or any client with CreateAcls)"
        );
    }
}
