//! Verifies the signed tokens (JWT) of OAUTHBEARER, and reads the user and the groups from their claims.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker_clients::clock::now_ms;
use ottla_process::config::OAuthConfig;
use ottla_protocol::sasl::NAME_BYTES_MAX;
use ottla_transport::jwt::{KeySet, TokenFlaw};
use serde_json::Value;

use super::group_claim;
use crate::limits::{TOKEN_SESSION_MAX, TOKEN_SESSION_MIN};

/// What a valid token says.
#[derive(Debug)]
pub(super) struct Bearer {
    pub user: String,
    /// The claim `sub`, which need not be the one with the user name.
    pub subject: Option<String>,
    pub groups: Arc<[String]>,
    /// How long a login with it lasts.
    pub lifetime: Duration,
}

/// Verifies the signature, and then the claims.
///
/// # Errors
/// Why the token is refused. It quotes nothing of the token.
pub(super) fn verify(keys: &KeySet, token: &str, config: &OAuthConfig) -> Result<Bearer, &'static str> {
    verify_at(keys, token, config, u64::try_from(now_ms()).unwrap_or(0))
}

fn verify_at(keys: &KeySet, token: &str, config: &OAuthConfig, now_ms: u64) -> Result<Bearer, &'static str> {
    match keys.verified_claims(token, config.issuer.as_deref(), &config.audiences) {
        Ok(claims) => bearer(&claims, config, now_ms),
        Err(TokenFlaw::Issuer) => Err("its issuer is not sasl.oauthbearer.expected.issuer"),
        Err(TokenFlaw::Audience) => Err("its audience is not in sasl.oauthbearer.expected.audience"),
        Err(TokenFlaw::Other(why)) => Err(why),
    }
}

fn bearer(claims: &Value, config: &OAuthConfig, now_ms: u64) -> Result<Bearer, &'static str> {
    // The conversion saturates.
    let time_ms = |claim: &Value| claim.as_f64().filter(|s| *s >= 0.0).map(|s| (s * 1000.0) as u64);
    let expires_ms = time_ms(&claims["exp"]).ok_or("it has no valid claim exp")?;
    let begins_ms = match &claims["nbf"] {
        Value::Null => 0,
        claim => time_ms(claim).ok_or("it has a malformed claim")?,
    };
    // Claims are in whole seconds.
    let (now_s, skew_s) = (now_ms / 1000, config.clock_skew.as_secs());
    if expires_ms / 1000 < now_s.saturating_sub(skew_s) {
        return Err("it has expired");
    }
    if begins_ms / 1000 > now_s.saturating_add(skew_s) {
        return Err("it is not valid yet");
    }
    let user = claims[&config.user_claim].as_str();
    let user = user.filter(|user| !user.trim().is_empty() && user.len() <= NAME_BYTES_MAX);
    let user = user.ok_or("it has no user name in the claim that sasl.oauthbearer.sub.claim.name names")?;
    let groups = config
        .groups_claim
        .as_ref()
        .map(|name| group_claim::principals(claims, name))
        .transpose()?
        .unwrap_or_default();
    let left = Duration::from_millis(expires_ms.saturating_sub(now_ms));
    let subject = claims["sub"].as_str().map(str::to_owned);
    Ok(Bearer {
        user: user.to_owned(),
        subject,
        groups,
        lifetime: left.clamp(TOKEN_SESSION_MIN, TOKEN_SESSION_MAX),
    })
}

#[cfg(test)]
mod tests {
    use crate::security::signer::{Signer, claims, encoded, merged, now_s, unsigned};
    use aws_lc_rs::hmac;
    use ottla_process::config::JwksConfig;
    use ottla_transport::http::Endpoint;
    use ottla_transport::jwt::NO_JWT;
    use serde_json::json;

    use super::*;

    fn config() -> OAuthConfig {
        let (endpoint, pause) = (Endpoint::file("unused".into()), Duration::MAX);
        OAuthConfig {
            jwks: JwksConfig { endpoint, refresh: pause, backoff: pause, backoff_max: pause },
            issuer: Some("idp".to_owned()),
            audiences: vec!["other".to_owned(), "kafka".to_owned()],
            clock_skew: Duration::from_secs(300),
            user_claim: "sub".to_owned(),
            groups_claim: None,
        }
    }

    fn set(keys: &[Value]) -> Result<KeySet, &'static str> {
        KeySet::parse(json!({ "keys": keys }).to_string().as_bytes())
    }

    fn check(keys: &KeySet, token: &str, config: &OAuthConfig, expected: &str) {
        let outcome =
            verify(keys, token, config).map_or_else(str::to_owned, |it| format!("user {}", it.user));
        assert!(outcome.contains(expected), "{outcome:?} instead of {expected:?}");
    }

    #[test]
    fn a_tokens_claims_are_verified() {
        let (signer, now) = (Signer::new("one"), now_s());
        let keys = set(&[signer.jwk()]).unwrap();
        for (changes, expected) in [
            (json!({}), "user alice"),
            (json!({"aud": ["a", "kafka"], "exp": now - 100, "nbf": now + 100}), "user alice"),
            (json!({"exp": now - 400}), "has expired"),
            (json!({"exp": null}), "claim exp"),
            (json!({"exp": "never"}), "claim exp"),
            (json!({"nbf": now + 900}), "not valid yet"),
            (json!({"nbf": "soon"}), "malformed claim"),
            (json!({"iss": "idp/"}), "its issuer"),
            (json!({"iss": null}), "claim iss"),
            (json!({"aud": "mail"}), "its audience"),
            (json!({"aud": []}), "its audience"),
            (json!({"aud": null}), "claim aud"),
            (json!({"sub": " "}), "no user name"),
            (json!({"sub": 7}), "no user name"),
            (json!({"sub": "x".repeat(NAME_BYTES_MAX + 1)}), "no user name"),
        ] {
            check(&keys, &signer.token(changes), &config(), expected);
        }
        let lax =
            OAuthConfig { issuer: None, audiences: Vec::new(), user_claim: "azp".to_owned(), ..config() };
        check(&keys, &signer.token(json!({"iss": null, "aud": "mail", "azp": "app"})), &lax, "user app");
        let timeless = OAuthConfig { clock_skew: Duration::from_secs(i32::MAX as u64), ..config() };
        check(&keys, &signer.token(json!({"exp": 1000})), &timeless, "user alice");

        let lifetime =
            |exp: u64| verify(&keys, &signer.token(json!({"exp": exp})), &config()).unwrap().lifetime;
        assert!((800..=1000).contains(&lifetime(now + 1000).as_secs()));
        assert_eq!((lifetime(now - 100), lifetime(u64::MAX)), (TOKEN_SESSION_MIN, TOKEN_SESSION_MAX));
    }

    #[test]
    fn a_token_is_valid_by_the_brokers_time_and_not_by_the_system_clock() {
        let signer = Signer::new("one");
        let (keys, token) = (set(&[signer.jwk()]).unwrap(), signer.token(json!({"nbf": 1000, "exp": 2000})));
        let refusal = |now_s: u64| verify_at(&keys, &token, &config(), now_s * 1000).err();
        let expected = [Some("it is not valid yet"), None, None, Some("it has expired")];
        assert_eq!([699, 700, 2300, 2301].map(refusal), expected);
    }

    #[test]
    fn a_token_needs_the_signature_of_a_key_in_the_set() {
        let [first, second, stranger] = ["one", "two", "two"].map(Signer::new);
        let secret = json!({"kty": "oct", "kid": "one", "k": encoded("known to all")});
        let keys = set(&[secret, first.jwk(), second.jwk()]).unwrap();
        let with_hmac = |key: &[u8]| {
            let message = unsigned(&json!({"alg": "HS256", "kid": "one"}), &claims());
            let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message.as_bytes());
            format!("{message}.{}", encoded(signature))
        };
        let valid = first.token(json!({}));
        let signature = valid.rsplit('.').next().unwrap();
        let forged =
            unsigned(&json!({"alg": "ES256", "kid": "one"}), &merged(claims(), json!({"sub": "root"})));
        for (token, expected) in [
            (second.sign(&json!({"alg": "ES256"}), &claims()), "user alice"),
            (stranger.token(json!({})), "signature is wrong"),
            (stranger.sign(&json!({"alg": "ES256", "jwk": stranger.jwk()}), &claims()), "signature is wrong"),
            (format!("{forged}.{signature}"), "signature is wrong"),
            (format!("{forged}."), "signature is wrong"),
            (format!("{}.", unsigned(&json!({"alg": "none"}), &claims())), NO_JWT),
            (with_hmac(b"known to all"), NO_JWT),
            (with_hmac(first.public()), NO_JWT),
            (first.sign(&json!({"alg": "ES256", "crit": ["new"], "new": 1}), &claims()), NO_JWT),
            ("opaque".to_owned(), NO_JWT),
        ] {
            check(&keys, &token, &config(), expected);
            assert!(!keys.lacks_key_of(&token), "{expected}");
        }
        for header in [json!({"alg": "ES256", "kid": "new"}), json!({"alg": "RS256", "kid": "one"})] {
            let token = first.sign(&header, &claims());
            check(&keys, &token, &config(), "has no key");
            assert!(keys.lacks_key_of(&token));
        }
    }

    #[test]
    fn keys_that_cannot_verify_tokens_are_left_out() {
        let good = Signer::new("one").jwk();
        let rsa = |modulus: &[u8]| json!({"kty": "RSA", "n": encoded(modulus), "e": "AQAB"});
        let mut odd = vec![json!(7), json!({"kty": "AKP"}), rsa(&[0xff; 128]), rsa(&[0; 300])];
        odd.push(merged(rsa(&[0xff; 256]), json!({"alg": "RSA-OAEP"})));
        let changes = [json!({"use": "enc"}), json!({"key_ops": ["encrypt"]}), json!({"crv": "P-521"})];
        let more = [json!({"alg": "HS256"}), json!({"x": "?"})];
        odd.extend(changes.into_iter().chain(more).map(|change| merged(good.clone(), change)));
        assert!(set(&odd).is_err_and(|why| why.contains("no public key")));
        odd.extend([good.clone(), rsa(&[0xff; 256])]);
        assert_eq!(set(&odd).unwrap().count(), 2);
        for rubbish in ["", "<html>", "[]", "{\"keys\":7}"] {
            assert!(KeySet::parse(rubbish.as_bytes()).is_err(), "{rubbish}");
        }
        let saved = format!("\u{feff}{:#}\n\n", json!({"keys": [good]})).replace('\n', "\r\n");
        let wide: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(KeySet::parse(saved.as_bytes()).is_ok() && KeySet::parse(&wide).is_ok());
    }
}
