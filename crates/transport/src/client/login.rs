//! SASL login of a client: a handshake, then the mechanism's own messages.

use std::time::Duration;

use ottla_protocol::generated::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::generated::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ottla_protocol::generated::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::sasl::{
    CHALLENGE_ACKNOWLEDGEMENT, OAUTHBEARER, PlainCredentials, SaslLogin, SaslMechanism, ScramClient,
};
use tokio::time::Instant;

use super::{Client, ClientError};

/// The version of SaslHandshake after which SaslAuthenticate follows.
const HANDSHAKE_VERSION: i16 = 1;
/// From this version on, the broker says how long a login is valid (KIP-368). Every broker with that handshake has the version before.
const LIFETIME_SINCE: i16 = 1;

/// The user in the errors of a login with a token, whose name only the broker reads.
pub const TOKEN_USER: &str = "the token's user";

impl Client {
    /// Proves the client's identity to the broker; with SCRAM, the broker also has to prove that it knows the password.
    pub(super) async fn log_in(&mut self, login: &SaslLogin) -> Result<(), ClientError> {
        let SaslLogin { mechanism, user, password } = login;
        let version = self.handshake(user, mechanism.name()).await?;
        let last = match *mechanism {
            SaslMechanism::Plain => {
                let credentials = PlainCredentials { user: user.clone(), password: password.clone() };
                self.exchange(user, version, credentials.message()).await?
            }
            SaslMechanism::Scram(mechanism) => {
                let (client, first) = ScramClient::begin(mechanism, user, password, &nonce());
                let challenge = self.exchange(user, version, first).await?.auth_bytes;
                let (client, proof) = client.prove(&challenge).map_err(|error| refused(user, error))?;
                let last = self.exchange(user, version, proof).await?;
                client.check(&last.auth_bytes).map_err(|error| refused(user, error))?;
                last
            }
        };
        self.login_ends = end_of_login(&last);
        Ok(())
    }

    /// Logs in by OAUTHBEARER, on a connection that was opened without a login. `message` is that of
    /// [`bearer_message`](ottla_protocol::sasl::bearer_message).
    ///
    /// # Errors
    /// `Login`, and the errors of a request.
    pub async fn log_in_with_token(&mut self, message: Vec<u8>) -> Result<(), ClientError> {
        let version = self.handshake(TOKEN_USER, OAUTHBEARER).await?;
        let answer = self.exchange(TOKEN_USER, version, message).await?;
        if !answer.auth_bytes.is_empty() {
            // The broker tells its reason when the challenge is acknowledged.
            self.exchange(TOKEN_USER, version, CHALLENGE_ACKNOWLEDGEMENT.to_vec()).await?;
            return Err(refused(TOKEN_USER, "the broker refuses the token"));
        }
        self.login_ends = end_of_login(&answer);
        Ok(())
    }

    /// Selects the mechanism. Returns the version of SaslAuthenticate to use.
    async fn handshake(&self, user: &str, mechanism: &str) -> Result<i16, ClientError> {
        let versions: ApiVersionsResponse = self.call(&ApiVersionsRequest::default(), 0).await?;
        let served = versions.api_keys.iter().find(|api| api.api_key == ApiKey::SaslAuthenticate.code());
        let request = SaslHandshakeRequest { mechanism: mechanism.into() };
        let answer: SaslHandshakeResponse = self.call(&request, HANDSHAKE_VERSION).await?;
        if answer.error_code == ErrorCode::None.code() {
            return Ok(served.map_or(0, |api| api.max_version.min(LIFETIME_SINCE)));
        }
        let offered: Vec<&str> = answer.mechanisms.iter().map(|name| name.as_str()).collect();
        Err(match &offered[..] {
            [] => refused(user, "this listener does not ask for a login"),
            offered => {
                refused(user, format!("the broker does not offer {mechanism}, but {}", offered.join(", ")))
            }
        })
    }

    /// Sends one message of the mechanism, and returns the broker's answer.
    async fn exchange(
        &self,
        user: &str,
        version: i16,
        message: Vec<u8>,
    ) -> Result<SaslAuthenticateResponse, ClientError> {
        let request = SaslAuthenticateRequest { auth_bytes: message.into(), ..Default::default() };
        let answer: SaslAuthenticateResponse = self.call(&request, version).await?;
        if answer.error_code == ErrorCode::None.code() {
            return Ok(answer);
        }
        let code = ErrorCode::from_code(answer.error_code).map_or("an unknown error", ErrorCode::name);
        Err(refused(user, answer.error_message.as_deref().unwrap_or(code)))
    }
}

fn refused(user: &str, reason: impl ToString) -> ClientError {
    ClientError::Login { user: user.to_owned(), reason: reason.to_string() }
}

/// When the login expires that the broker has just accepted; `None` for never.
fn end_of_login(last: &SaslAuthenticateResponse) -> Option<Instant> {
    let lifetime_ms = u64::try_from(last.session_lifetime_ms).ok().filter(|ms| *ms > 0)?;
    Instant::now().checked_add(Duration::from_millis(lifetime_ms))
}

/// A random string of letters and digits, different each time: for an exchange, or to derive a salt from.
///
/// # Panics
/// If the system has no random numbers.
#[must_use]
pub fn nonce() -> String {
    let mut bytes = [0_u8; 24];
    // On Linux the kernel is asked, so that a client without TLS does not have to seed the library's generator.
    #[cfg(target_os = "linux")]
    let is_filled =
        rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty()) == Ok(bytes.len());
    #[cfg(not(target_os = "linux"))]
    let is_filled = aws_lc_rs::rand::fill(&mut bytes).is_ok();
    assert!(is_filled, "the system has random numbers");
    hex::encode(bytes)
}
