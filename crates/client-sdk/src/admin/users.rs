//! Users that log in with SCRAM, and their passwords.

use ottla_protocol::generated::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ScramCredentialDeletion,
    ScramCredentialUpsertion,
};
use ottla_protocol::generated::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use ottla_protocol::sasl::{ITERATIONS_MIN, ScramMechanism, scram_salt};
use ottla_protocol::wire::Str;
use ottla_transport::client::nonce;

use super::Admin;
use crate::ErrorCode;
use crate::error::{Error, check};

const DESCRIBE_USER_SCRAM_CREDENTIALS_VERSIONS: (i16, i16) = (0, 0);
const ALTER_USER_SCRAM_CREDENTIALS_VERSIONS: (i16, i16) = (0, 0);

/// A user with SCRAM passwords in the cluster's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct User {
    /// The name.
    pub name: String,
    /// The mechanisms that the user can log in with, each with its number of iterations.
    pub mechanisms: Vec<(ScramMechanism, i32)>,
}

fn refused(user: &str, code: i16, message: Option<&Str>) -> Result<(), Error> {
    let refused = |code| Error::Refused {
        what: format!("user {user}"),
        code,
        message: message.map(ToString::to_string),
    };
    check(code, refused)
}

impl Admin {
    /// The users with passwords in the cluster's metadata, by name. Users of PLAIN are part of the brokers'
    /// configuration and cannot be listed.
    ///
    /// # Errors
    /// [`Error::Refused`], such as with `ClusterAuthorizationFailed`.
    pub async fn list_users(&self) -> Result<Vec<User>, Error> {
        // An empty list means all users, as null does. But with null, Kafka sends no response if it denies the request.
        let request = DescribeUserScramCredentialsRequest { users: Some(Vec::new()), ..Default::default() };
        let judge = |response: &DescribeUserScramCredentialsResponse| {
            refused("list", response.error_code, response.error_message.as_ref())
        };
        let response = self.ask_controller(&request, DESCRIBE_USER_SCRAM_CREDENTIALS_VERSIONS, judge).await?;
        let users = response.results.into_iter().filter(|result| result.error_code == 0).map(|result| {
            let infos = result.credential_infos.iter();
            let known =
                infos.filter_map(|info| Some((ScramMechanism::from_code(info.mechanism)?, info.iterations)));
            User { name: result.user.to_string(), mechanisms: known.collect() }
        });
        let mut users: Vec<User> = users.collect();
        users.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(users)
    }

    /// Sets a user's password for one mechanism. Creates the user if necessary. The password itself is not sent, only
    /// the data that the cluster needs to verify it.
    ///
    /// # Errors
    /// [`Error::Refused`] with `UnacceptableCredential`, `ClusterAuthorizationFailed`.
    pub async fn set_password(
        &self,
        user: &str,
        mechanism: ScramMechanism,
        password: &str,
    ) -> Result<(), Error> {
        // Each password has a new salt, so that equal passwords have different hashes.
        let salt = scram_salt(nonce().as_bytes());
        let change = ScramCredentialUpsertion {
            name: user.into(),
            mechanism: mechanism.code(),
            iterations: i32::try_from(ITERATIONS_MIN).expect("a small number"),
            salted_password: mechanism.salted_password(password, &salt, ITERATIONS_MIN).into(),
            salt: salt.into(),
            ..ScramCredentialUpsertion::default()
        };
        self.alter_user(AlterUserScramCredentialsRequest { upsertions: vec![change], ..Default::default() })
            .await
    }

    /// Deletes a user's password for one mechanism, and with the last one the user. Ottla closes the connections
    /// that logged in with this password; Kafka leaves them open.
    ///
    /// # Errors
    /// [`Error::Refused`] with `ResourceNotFound` when there is none.
    pub async fn delete_password(&self, user: &str, mechanism: ScramMechanism) -> Result<(), Error> {
        let change = ScramCredentialDeletion {
            name: user.into(),
            mechanism: mechanism.code(),
            ..ScramCredentialDeletion::default()
        };
        self.alter_user(AlterUserScramCredentialsRequest { deletions: vec![change], ..Default::default() })
            .await
    }

    async fn alter_user(&self, request: AlterUserScramCredentialsRequest) -> Result<(), Error> {
        let judge = |response: &AlterUserScramCredentialsResponse| {
            response
                .results
                .iter()
                .try_for_each(|one| refused(&one.user, one.error_code, one.error_message.as_ref()))
        };
        // Only deleting a password can fail with this code.
        let done = ErrorCode::ResourceNotFound;
        self.tell_controller(&request, ALTER_USER_SCRAM_CREDENTIALS_VERSIONS, judge, done).await
    }
}
