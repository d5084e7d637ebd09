//! Changes the SCRAM passwords of a user. A request can change only one of them, so an error says which has changed.

use ottla_client_sdk::{Admin, Error, ScramMechanism};

use crate::error::PlanError;

/// # Errors
/// Errors that the cluster returns.
pub async fn set_password(
    admin: &Admin,
    user: &str,
    mechanisms: &[ScramMechanism],
    password: &str,
) -> Result<(), PlanError> {
    for_each_mechanism(user, mechanisms, "set", async |it| admin.set_password(user, it, password).await).await
}

/// `verb` says what `change` does to a password.
///
/// # Errors
/// The first error of `change`.
pub async fn for_each_mechanism(
    user: &str,
    mechanisms: &[ScramMechanism],
    verb: &str,
    change: impl AsyncFn(ScramMechanism) -> Result<(), Error>,
) -> Result<(), PlanError> {
    let mut changed: Option<ScramMechanism> = None;
    for &mechanism in mechanisms {
        change(mechanism).await.map_err(|error| match changed {
            Some(it) => PlanError::PartlyDone {
                done: format!("the password of {user} was {verb} only for {}", it.name()),
                error,
            },
            None => error.into(),
        })?;
        changed = Some(mechanism);
    }
    Ok(())
}

/// Puts the mechanism of the client's own login last. Deleting that password closes the connections of a client that deletes its own user.
#[must_use]
pub fn deletion_order(
    mut mechanisms: Vec<ScramMechanism>,
    own_mechanism: Option<&str>,
) -> Vec<ScramMechanism> {
    mechanisms.sort_by_key(|it| Some(it.name()) == own_mechanism);
    mechanisms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_of_the_own_login_is_deleted_last() {
        for own in ScramMechanism::ALL {
            assert_eq!(deletion_order(ScramMechanism::ALL.to_vec(), Some(own.name())).last(), Some(&own));
        }
    }
}
