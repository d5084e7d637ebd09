//! Verifies the signed tokens (JWT) of OAUTHBEARER with the public keys of an identity provider. The key decides which algorithms it may be
//! used with, never the token, and nothing in a token says where keys come from.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Header, Validation};
use ottla_broker_clients::clock::now_ms;
use ottla_process::config::OAuthConfig;
use ottla_protocol::sasl::NAME_BYTES_MAX;
use serde_json::Value;

use super::group_claim;
use crate::limits::{TOKEN_KEYS_TRIED_MAX, TOKEN_SESSION_MAX, TOKEN_SESSION_MIN};

/// Why a well-formed key set is of no use.
pub(super) const NO_KEY: &str =
    "it has no public key for signatures: RSA of 2048 bits or more, P-256, P-384 or Ed25519";

const NO_JWT: &str = "it is not a JWT that is signed with RSA, ECDSA or EdDSA";

/// Shorter RSA keys are refused by the library.
const MODULUS_BYTES_MIN: usize = 256;

/// The keys in a JSON Web Key Set (RFC 7517) that can verify tokens.
#[derive(Default)]
pub(super) struct KeySet(Vec<Key>);

struct Key {
    id: Option<String>,
    algorithms: Vec<Algorithm>,
    public: DecodingKey,
}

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

impl KeySet {
    /// Reads a key set, leaving out keys that are for encryption, secret, weak, broken or of an unknown kind.
    ///
    /// # Errors
    /// No key is left.
    pub(super) fn parse(document: &[u8]) -> Result<Self, &'static str> {
        let text = ottla_protocol::text::decode(document).unwrap_or_default();
        let set: Value = serde_json::from_slice(text.as_bytes()).unwrap_or_default();
        let listed = set["keys"].as_array().ok_or("it is not a JSON Web Key Set: {\"keys\":[...]}")?;
        let keys: Vec<Key> = listed.iter().filter_map(Key::parse).collect();
        match keys.is_empty() {
            true => Err(NO_KEY),
            false => Ok(Self(keys)),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the token needs a key that is not in this set.
    pub(super) fn lacks_key_of(&self, token: &str) -> bool {
        header(token).is_ok_and(|header| self.keys_for(&header).next().is_none())
    }

    /// Verifies the signature, and then the claims.
    ///
    /// # Errors
    /// Why the token is refused. It quotes nothing of the token.
    pub(super) fn verify(&self, token: &str, config: &OAuthConfig) -> Result<Bearer, &'static str> {
        self.verify_at(token, config, u64::try_from(now_ms()).unwrap_or(0))
    }

    fn verify_at(&self, token: &str, config: &OAuthConfig, now_ms: u64) -> Result<Bearer, &'static str> {
        let header = header(token)?;
        let mut validation = Validation::new(header.alg);
        // The library would use the system clock, even if most brokers contradict it. It still requires the claim.
        (validation.validate_exp, validation.validate_nbf) = (false, false);
        validation.validate_aud = !config.audiences.is_empty();
        if validation.validate_aud {
            validation.set_audience(&config.audiences);
            validation.required_spec_claims.insert("aud".to_owned());
        }
        if let Some(issuer) = &config.issuer {
            validation.set_issuer(std::slice::from_ref(issuer));
            validation.required_spec_claims.insert("iss".to_owned());
        }
        let mut why = "the provider has no key with its key id and algorithm";
        for key in self.keys_for(&header).take(TOKEN_KEYS_TRIED_MAX) {
            match jsonwebtoken::decode::<Value>(token, &key.public, &validation) {
                Ok(verified) => return bearer(&verified.claims, config, now_ms),
                Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => {
                    why = "its signature is wrong";
                }
                Err(error) => return Err(reason(error.kind())),
            }
        }
        Err(why)
    }

    /// A token without a key id may be signed by any key.
    fn keys_for(&self, header: &Header) -> impl Iterator<Item = &Key> {
        let is_named = |key: &&Key| header.kid.is_none() || key.id == header.kid;
        self.0.iter().filter(is_named).filter(|key| key.algorithms.contains(&header.alg))
    }
}

impl Key {
    fn parse(jwk: &Value) -> Option<Self> {
        let verifies = |operations: &Vec<Value>| operations.iter().any(|operation| operation == "verify");
        if jwk["use"].as_str().is_some_and(|it| it != "sig")
            || !jwk["key_ops"].as_array().is_none_or(verifies)
        {
            return None;
        }
        let curve = || DecodingKey::from_ec_components(jwk["x"].as_str()?, jwk["y"].as_str()?).ok();
        let (public, algorithms) = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("RSA", _) => {
                let modulus = integer(&jwk["n"]).filter(|bytes| bytes.len() >= MODULUS_BYTES_MIN)?;
                let public = DecodingKey::from_rsa_raw_components(&modulus, &integer(&jwk["e"])?);
                (public, AlgorithmFamily::Rsa.algorithms())
            }
            ("EC", Some("P-256")) => (curve()?, &[Algorithm::ES256][..]),
            ("EC", Some("P-384")) => (curve()?, &[Algorithm::ES384][..]),
            ("OKP", Some("Ed25519")) => {
                (DecodingKey::from_ed_components(jwk["x"].as_str()?).ok()?, &[Algorithm::EdDSA][..])
            }
            _ => return None,
        };
        let is_meant = |it: &Algorithm| jwk["alg"].as_str().is_none_or(|name| name.parse().ok() == Some(*it));
        let algorithms: Vec<Algorithm> = algorithms.iter().copied().filter(is_meant).collect();
        (!algorithms.is_empty()).then(|| Self {
            id: jwk["kid"].as_str().map(str::to_owned),
            algorithms,
            public,
        })
    }
}

/// A large number. Providers in Java often write a zero for its sign, and some use the other kind of base64.
fn integer(text: &Value) -> Option<Vec<u8>> {
    let text = text.as_str()?.trim_end_matches('=').replace('+', "-").replace('/', "_");
    Some(URL_SAFE_NO_PAD.decode(text).ok()?.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// The library knows no algorithm `none`.
fn header(token: &str) -> Result<Header, &'static str> {
    let header = jsonwebtoken::decode_header(token).ok();
    header.filter(|header| header.alg.family() != AlgorithmFamily::Hmac).ok_or(NO_JWT)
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

fn reason(error: &ErrorKind) -> &'static str {
    match error {
        ErrorKind::InvalidIssuer => "its issuer is not sasl.oauthbearer.expected.issuer",
        ErrorKind::InvalidAudience => "its audience is not in sasl.oauthbearer.expected.audience",
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => match claim.as_str()
        {
            "exp" => "it has no valid claim exp",
            "iss" => "it has no valid claim iss",
            "aud" => "it has no valid claim aud",
            _ => "it has a malformed claim",
        },
        _ => NO_JWT,
    }
}

#[cfg(test)]
mod tests {
    use crate::security::signer::{Signer, claims, encoded, merged, now_s, unsigned};
    use aws_lc_rs::hmac;
    use ottla_process::config::JwksConfig;
    use ottla_transport::http::Endpoint;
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
        let outcome = keys.verify(token, config).map_or_else(str::to_owned, |it| format!("user {}", it.user));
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
            |exp: u64| keys.verify(&signer.token(json!({"exp": exp})), &config()).unwrap().lifetime;
        assert!((800..=1000).contains(&lifetime(now + 1000).as_secs()));
        assert_eq!((lifetime(now - 100), lifetime(u64::MAX)), (TOKEN_SESSION_MIN, TOKEN_SESSION_MAX));
    }

    #[test]
    fn a_token_is_valid_by_the_brokers_time_and_not_by_the_system_clock() {
        let signer = Signer::new("one");
        let (keys, token) = (set(&[signer.jwk()]).unwrap(), signer.token(json!({"nbf": 1000, "exp": 2000})));
        let refusal = |now_s: u64| keys.verify_at(&token, &config(), now_s * 1000).err();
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
        assert_eq!(set(&odd).unwrap().len(), 2);
        assert_eq!(integer(&json!("AP/+/w==")), Some(vec![0xff, 0xfe, 0xff]));
        for rubbish in ["", "<html>", "[]", "{\"keys\":7}"] {
            assert!(KeySet::parse(rubbish.as_bytes()).is_err(), "{rubbish}");
        }
        let saved = format!("\u{feff}{:#}\n\n", json!({"keys": [good]})).replace('\n', "\r\n");
        let wide: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(KeySet::parse(saved.as_bytes()).is_ok() && KeySet::parse(&wide).is_ok());
    }
}
