//! Creates the users of `ottla.first.users` in a cluster that never had a user with a SCRAM password.

use std::sync::Arc;

use anyhow::Context as _;
use ottla_broker_node::config::first_users::FirstUser;
use ottla_broker_node::membership::registration::{RetryDelay, is_passing};
use ottla_cluster::image::MetadataImage;
use ottla_coordinator::{Committed, CoordinatorHandle, RequestError};
use ottla_process::random;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ScramCredentialUpsertion,
};
use ottla_protocol::sasl::scram_salt;
use tokio::sync::watch;

/// Creates the users, and waits until they can log in. To be called when the broker serves: while it recovered its logs, other brokers may
/// have created them, and passwords may have been changed.
///
/// # Errors
/// The controller refuses a user, or the metadata feed has ended.
pub(crate) async fn make(
    users: &[FirstUser],
    mut images: watch::Receiver<Arc<MetadataImage>>,
    coordinator: &CoordinatorHandle,
) -> anyhow::Result<()> {
    let is_new = || match coordinator.local_image() {
        Some(image) => !image.had_users(),
        None => !images.borrow().had_users(),
    };
    let made = ask(users, is_new, |request| async move { coordinator.ask(&request).await }).await?;
    if let Some(index) = made {
        images.wait_for(|image| image.index() >= index).await.context("the metadata feed has ended")?;
    }
    Ok(())
}

/// Requests the users unless the cluster has had a user. The outcome of a request is not always known, so each attempt checks again. The
/// controller checks as well, since other brokers send the same request. Returns the index of the metadata that has the users; `None` if
/// there is nothing to do.
async fn ask<F>(
    users: &[FirstUser],
    is_new: impl Fn() -> bool,
    alter: impl Fn(AlterUserScramCredentialsRequest) -> F,
) -> anyhow::Result<Option<i64>>
where
    F: Future<Output = Result<Committed<AlterUserScramCredentialsResponse>, RequestError>>,
{
    let mut retry = RetryDelay::default();
    while !users.is_empty() && is_new() {
        let made = match alter(request(users)).await {
            Ok(made) => made,
            Err(error) if is_passing(&error) => {
                retry.wait("creating the first users", &error.to_string()).await;
                continue;
            }
            Err(error) => return Err(error).context("creating the first users"),
        };
        for result in made.response.results {
            if result.error_code == ErrorCode::OperationNotAttempted.code() {
                // Another broker has created them, and passwords may have been changed since.
                break;
            }
            let (user, why) = (result.user, result.error_message.unwrap_or_default());
            anyhow::ensure!(result.error_code == 0, "ottla.first.users: {user}: {why}");
            tracing::info!(target: "audit", user = user.as_str(), "created a first user");
        }
        return Ok(Some(made.index));
    }
    Ok(None)
}

fn request(users: &[FirstUser]) -> AlterUserScramCredentialsRequest {
    let upsertions = users.iter().map(|user| {
        let salt = scram_salt(&random::id().0);
        let salted_password = user.mechanism.salted_password(&user.password, &salt, user.iterations);
        ScramCredentialUpsertion {
            name: user.name.as_str().into(),
            mechanism: user.mechanism.code(),
            iterations: i32::try_from(user.iterations).expect("checked to be small"),
            salt: salt.into(),
            salted_password: salted_password.into(),
            ..Default::default()
        }
    });
    AlterUserScramCredentialsRequest {
        upsertions: upsertions.collect(),
        first_only: true,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use ottla_protocol::generated::alter_user_scram_credentials::AlterUserScramCredentialsResult;
    use ottla_protocol::sasl::ScramMechanism;

    use super::*;

    fn admin() -> FirstUser {
        let (name, password) = ("admin".to_owned(), "first".to_owned());
        FirstUser { mechanism: ScramMechanism::Sha256, name, password, iterations: 4096 }
    }

    #[tokio::test]
    async fn who_finds_no_user_and_comes_too_late_is_content() {
        let error_code = ErrorCode::OperationNotAttempted.code();
        let late = AlterUserScramCredentialsResult { error_code, ..Default::default() };
        let response = AlterUserScramCredentialsResponse { results: vec![late], ..Default::default() };
        let alter = |request: AlterUserScramCredentialsRequest| {
            assert!(request.first_only);
            std::future::ready(Ok(Committed { index: 7, response: response.clone() }))
        };
        assert_eq!(ask(&[admin()], || true, alter).await.unwrap(), Some(7));
    }

    #[tokio::test]
    async fn a_lost_request_is_not_repeated_where_there_are_users_by_then() {
        let users = [admin()];
        let asked = Cell::new(0);
        let asked_with = async |users: &[FirstUser], made_by: i32, error: RequestError| {
            asked.set(0);
            let alter = |_| {
                asked.set(asked.get() + 1);
                std::future::ready(Err(error.clone()))
            };
            let made = ask(users, || asked.get() < made_by, alter).await;
            (made.ok(), asked.get())
        };
        assert_eq!(asked_with(&users, 2, RequestError::LeadershipLost).await, (Some(None), 2));
        assert_eq!(asked_with(&users, 0, RequestError::LeadershipLost).await, (Some(None), 0));
        assert_eq!(asked_with(&users, 2, RequestError::NoSpace).await, (None, 1));
        assert_eq!(asked_with(&[], 2, RequestError::NoSpace).await, (Some(None), 0));
    }
}
