//! SASL login of a client: a handshake, then the mechanism's own messages.

use std::time::Duration;

use ottla_protocol::generated::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ottla_protocol::generated::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ottla_protocol::generated::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::sasl::{PlainCredentials, SaslLogin, SaslMechanism, ScramClient};

use super::{Client, ClientError};

/// The version of SaslHandshake after which SaslAuthenticate follows.
const HANDSHAKE_VERSION: i16 = 1;
/// From this version on, the broker says how long a login is valid (KIP-368). Every broker with that handshake has the version before.
const LIFETIME_SINCE: i16 = 1;

impl Client {
    /// Proves the client's identity to the broker; with SCRAM, the broker also has to prove that it knows the password. Returns how
    /// long the login is valid, if that is limited.
    pub(super) async fn log_in(&self, login: &SaslLogin) -> Result<Option<Duration>, ClientError> {
        let refused = |reason: String| ClientError::Login { user: login.user.clone(), reason };
        let name = login.mechanism.name();
        let versions: ApiVersionsResponse = self.call(&ApiVersionsRequest::default(), 0).await?;
        let served = versions.api_keys.iter().find(|api| api.api_key == ApiKey::SaslAuthenticate.code());
        let version = served.map_or(0, |api| api.max_version.min(LIFETIME_SINCE));
        let request = SaslHandshakeRequest { mechanism: name.into() };
        let answer: SaslHandshakeResponse = self.call(&request, HANDSHAKE_VERSION).await?;
        if answer.error_code != ErrorCode::None.code() {
            let offered: Vec<&str> = answer.mechanisms.iter().map(|name| name.as_str()).collect();
            return Err(refused(match &offered[..] {
                [] => "this listener does not ask for a login".to_owned(),
                offered => format!("the broker does not offer {name}, but {}", offered.join(", ")),
            }));
        }
        let SaslLogin { user, password, .. } = login;
        let lifetime_ms = match login.mechanism {
            SaslMechanism::Plain => {
                let credentials = PlainCredentials { user: user.clone(), password: password.clone() };
                self.exchange(login, version, credentials.message()).await?.session_lifetime_ms
            }
            SaslMechanism::Scram(mechanism) => {
                let (client, first) = ScramClient::begin(mechanism, user, password, &nonce());
                let challenge = self.exchange(login, version, first).await?.auth_bytes;
                let (client, proof) = client.prove(&challenge).map_err(|error| refused(error.to_string()))?;
                let last = self.exchange(login, version, proof).await?;
                client.check(&last.auth_bytes).map_err(|error| refused(error.to_string()))?;
                last.session_lifetime_ms
            }
        };
        Ok(u64::try_from(lifetime_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis))
    }

    /// Sends one message of the mechanism, and returns the broker's answer.
    async fn exchange(
        &self,
        login: &SaslLogin,
        version: i16,
        message: Vec<u8>,
    ) -> Result<SaslAuthenticateResponse, ClientError> {
        let request = SaslAuthenticateRequest { auth_bytes: message.into(), ..Default::default() };
        let answer: SaslAuthenticateResponse = self.call(&request, version).await?;
        if answer.error_code == ErrorCode::None.code() {
            return Ok(answer);
        }
        let code = ErrorCode::from_code(answer.error_code).map_or("an unknown error", ErrorCode::name);
        let reason = answer.error_message.map_or_else(|| code.to_owned(), |text| text.as_str().to_owned());
        Err(ClientError::Login { user: login.user.clone(), reason })
    }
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
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
