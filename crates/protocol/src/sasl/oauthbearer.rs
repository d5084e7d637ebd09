//! OAUTHBEARER (RFC 7628, KIP-255): a token in one message. A server refuses it with a challenge, and fails the login when the client has
//! acknowledged that.

use super::SaslError;

/// The mechanism's name in SaslHandshake.
pub const OAUTHBEARER: &str = "OAUTHBEARER";

/// Maximum length of a token. Those that list many groups have some KiB.
pub const TOKEN_BYTES_MAX: usize = 64 * 1024;

/// The challenge with which a server refuses a token.
pub const INVALID_TOKEN_CHALLENGE: &[u8] = br#"{"status":"invalid_token"}"#;

/// The client's response to such a challenge.
pub const CHALLENGE_ACKNOWLEDGEMENT: &[u8] = b"\x01";

/// The content of the client's message: `n,[a=authorization id],^Aauth=Bearer token^A[key=value^A]...^A`. It has no `Debug`, since the
/// token is a secret.
pub struct BearerCredentials<'a> {
    /// The user as whom the client wants to act, if it names one.
    pub authorization_id: Option<String>,
    /// The token.
    pub token: &'a str,
}

impl<'a> BearerCredentials<'a> {
    /// Parses the client's message. Extensions (KIP-342) are ignored.
    ///
    /// # Errors
    /// `Malformed` if its form is wrong; `Unsupported` for a token that is too long.
    pub fn parse(message: &'a [u8]) -> Result<Self, SaslError> {
        let parts = || {
            let (header, pairs) = std::str::from_utf8(message).ok()?.split_once('\x01')?;
            let id = header.strip_prefix("n,").or(header.strip_prefix("y,"))?.strip_suffix(',')?;
            let id = if id.is_empty() { id } else { id.strip_prefix("a=")? };
            let pairs = pairs.strip_suffix("\x01\x01")?.split('\x01');
            let mut values = pairs.filter_map(|pair| pair.strip_prefix("auth="));
            let (scheme, token) = values.next()?.split_once(' ')?;
            (scheme.eq_ignore_ascii_case("bearer") && values.next().is_none()).then_some((id, token))
        };
        let (id, token) = parts().ok_or(SaslError::Malformed("OAUTHBEARER message"))?;
        let authorization_id = (!id.is_empty()).then(|| id.replace("=2C", ",").replace("=3D", "="));
        Ok(Self { authorization_id, token: checked(token.trim_start_matches(' '))? })
    }
}

/// Encodes a client's message without an authorization id.
///
/// # Errors
/// The token or an extension has characters that the message cannot carry, or the token is too long.
pub fn bearer_message(token: &str, extensions: &[(String, String)]) -> Result<Vec<u8>, SaslError> {
    let mut message = format!("n,,\x01auth=Bearer {}\x01", checked(token)?);
    for (key, value) in extensions {
        let is_key = !key.is_empty() && key != "auth" && key.bytes().all(|byte| byte.is_ascii_alphabetic());
        if !is_key || !value.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ') {
            return Err(SaslError::Malformed("extension: its name has only letters, its value only ASCII"));
        }
        message.extend([key, "=", value, "\x01"]);
    }
    message.push('\x01');
    Ok(message.into_bytes())
}

fn checked(token: &str) -> Result<&str, SaslError> {
    if token.len() > TOKEN_BYTES_MAX {
        return Err(SaslError::Unsupported("a token of more than 64 KiB"));
    }
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte);
    match !token.is_empty() && token.bytes().all(is_allowed) {
        true => Ok(token),
        false => {
            Err(SaslError::Malformed("token: it is empty, or has other characters than those of base64"))
        }
    }
}
