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

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(message: &str) -> Option<(Option<String>, String)> {
        let credentials = BearerCredentials::parse(message.replace('^', "\x01").as_bytes())
            .map(|it| (it.authorization_id, it.token.to_owned()));
        credentials.ok()
    }

    #[test]
    fn a_bearers_message_has_one_token_among_its_extensions() {
        let of = |id: Option<&str>| Some((id.map(str::to_owned), "a.b.c".to_owned()));
        assert_eq!(parsed("n,,^auth=Bearer a.b.c^^"), of(None));
        assert_eq!(parsed("y,a=x=2Cy=3D2C,^host=db1^auth=bearer  a.b.c^pool=a b^^"), of(Some("x,y=2C")));
        for wrong in [
            "",
            "^",
            "n,,^^",
            "n,,^auth=Bearer a.b.c^",
            "n,,^auth=Bearer ^^",
            "n,,^auth=Basic a.b.c^^",
            "n,,^auth=Bearer a^auth=Bearer b^^",
            "n,alice,^auth=Bearer a.b.c^^",
            "p=tls-unique,,^auth=Bearer a.b.c^^",
            &format!("n,,^auth=Bearer {}^^", "a".repeat(TOKEN_BYTES_MAX + 1)),
        ] {
            assert_eq!(parsed(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_bearer_cannot_smuggle_pairs_into_its_message() {
        let message = |token, key: &str, value: &str| bearer_message(token, &[(key.into(), value.into())]);
        assert_eq!(message("a.b", "pool", "7").unwrap(), b"n,,\x01auth=Bearer a.b\x01pool=7\x01\x01");
        for (token, key, value) in [("a\x01b=c", "k", "v"), ("a", "auth", "v"), ("a", "k", "v\x01b=c")] {
            assert!(message(token, key, value).is_err(), "{token} {key} {value}");
        }
    }
}
