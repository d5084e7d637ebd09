//! Refuses names that no client has, so that an ACL, a quota or a password for them would silently have no effect. Existing entries
//! with such names must stay removable, so only additions are checked.

use ottla_client_sdk::{QuotaEntity, QuotaName};

/// Checks a principal such as `User:alice`, `User:*` or `Group:ops`.
///
/// # Errors
/// A text that says what to write instead.
pub fn check_principal(principal: &str) -> Result<(), String> {
    match principal.split_once(':') {
        Some(("User" | "Group", "*")) => Ok(()),
        Some(("User", "<default>")) => {
            Err("<default> is not a wildcard here: use * for all users".to_owned())
        }
        Some(("User", name)) => check_user(name, ", or * for all users"),
        Some(("Group", name)) => check_name("group name", name, ", or * for all groups"),
        _ => Err(format!("the principal {principal:?} would match nobody: write User:NAME or Group:NAME")),
    }
}

/// Checks the name of a user that is to be created.
///
/// # Errors
/// A text that says what to write instead.
pub fn check_new_user(name: &str) -> Result<(), String> {
    check_user(name, "")
}

/// Checks the user and the client id of a quota.
///
/// # Errors
/// A text that says what to write instead. `defaults` says how to select the default quota.
pub fn check_quota_entity(entity: &QuotaEntity, defaults: &str) -> Result<(), String> {
    let for_all = format!(", or {defaults}");
    if let Some(user) = entity.user.as_ref().and_then(QuotaName::given) {
        if after_type(user, "Group").is_some() {
            return Err(format!("quotas do not apply to groups of users: use a user name{for_all}"));
        }
        check_user(user, &for_all)?;
    }
    let client_id = entity.client_id.as_ref().and_then(QuotaName::given).filter(|id| !id.is_empty());
    client_id.map_or(Ok(()), |id| check_name("client id", id, &for_all))
}

/// The rest of a name that begins with this type of principal, in any case.
pub fn after_type<'a>(name: &'a str, kind: &str) -> Option<&'a str> {
    name.split_once(':').filter(|(given, _)| given.trim().eq_ignore_ascii_case(kind)).map(|(_, rest)| rest)
}

/// Whether a name looks like a wildcard. The subject of a certificate may end in `*`.
pub fn is_pattern(name: &str) -> bool {
    (name.starts_with('*') || name.ends_with('*')) && !name.contains('=')
}

fn check_user(name: &str, for_all: &str) -> Result<(), String> {
    match after_type(name, "User") {
        Some(meant) => Err(format!("{name} would be treated as a literal user name: did you mean {meant}?")),
        None => check_name("user name", name, for_all),
    }
}

fn check_name(what: &str, name: &str, for_all: &str) -> Result<(), String> {
    check_characters(what, name)?;
    if is_pattern(name) {
        return Err(format!("* is not a wildcard in the {what} {name}: use a full name{for_all}"));
    }
    Ok(())
}

/// Refuses what cannot be seen in a list.
pub(crate) fn check_characters(what: &str, name: &str) -> Result<(), String> {
    let is_invisible = |sign: char| matches!(sign, '\u{200b}' | '\u{feff}');
    if name.is_empty() {
        Err(format!("the {what} must not be empty"))
    } else if name.trim() != name || name.contains(is_invisible) {
        Err(format!("the {what} {name:?} has a space at an end or an invisible character: remove it"))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principals_that_match_nobody_are_refused() {
        for principal in ["User:*", "Group:*", "Group:site ops", "User:team:a", "User:CN=*.example.com,O=*"] {
            assert_eq!(check_principal(principal), Ok(()), "{principal}");
        }
        let wrong = "erin|user:erin|Users:erin|User:erin |User: erin| User:erin|User:|User:user:erin|User:app-*|\
                     User:*@example.com|User:erin\r|User:<default>|group:ops|Group: ops|Group:op*";
        for principal in wrong.split('|') {
            assert!(check_principal(principal).is_err(), "{principal}");
        }
    }

    #[test]
    fn quotas_that_limit_nobody_are_refused() {
        let check = |user: &str, client_id: &str| {
            let mut entity = QuotaEntity::default();
            (entity.user, entity.client_id) = (Some(user.into()), Some(client_id.into()));
            check_quota_entity(&entity, "the default")
        };
        assert_eq!(check("erin", "app"), Ok(()));
        for (user, client_id) in
            [("User:erin", "a"), ("Group:ops", "a"), ("erin ", "a"), ("*", "a"), ("erin", "a*")]
        {
            assert!(check(user, client_id).is_err(), "{user} {client_id}");
        }
    }
}
