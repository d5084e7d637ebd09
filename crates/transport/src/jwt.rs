//! Verifies signed tokens (JWT) with the public keys of an identity provider. The key decides which algorithms it may be used with, never
//! the token, and nothing in a token says where keys come from.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Header, Validation};
use serde_json::Value;

/// Keys with which the signature of a token is tried, if it has no key id.
const TOKEN_KEYS_TRIED_MAX: usize = 16;

/// Why a well-formed key set is of no use.
pub const NO_KEY: &str =
    "it has no public key for signatures: RSA of 2048 bits or more, P-256, P-384 or Ed25519";

/// Why a token cannot be verified at all.
pub const NO_JWT: &str = "it is not a JWT that is signed with RSA, ECDSA or EdDSA";

/// Shorter RSA keys are refused by the library.
const MODULUS_BYTES_MIN: usize = 256;

/// The keys in a JSON Web Key Set (RFC 7517) that can verify tokens.
#[derive(Default)]
pub struct KeySet(Vec<Key>);

struct Key {
    id: Option<String>,
    algorithms: Vec<Algorithm>,
    public: DecodingKey,
}

/// Why a token is refused. It quotes nothing of the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenFlaw {
    /// It names another issuer.
    Issuer,
    /// It names none of the audiences.
    Audience,
    /// Any other reason, as a clause.
    Other(&'static str),
}

impl KeySet {
    /// Reads a key set, leaving out keys that are for encryption, secret, weak, broken or of an unknown kind.
    ///
    /// # Errors
    /// No key is left.
    pub fn parse(document: &[u8]) -> Result<Self, &'static str> {
        let text = ottla_protocol::text::decode(document).unwrap_or_default();
        let set: Value = serde_json::from_slice(text.as_bytes()).unwrap_or_default();
        let listed = set["keys"].as_array().ok_or("it is not a JSON Web Key Set: {\"keys\":[...]}")?;
        let keys: Vec<Key> = listed.iter().filter_map(Key::parse).collect();
        match keys.is_empty() {
            true => Err(NO_KEY),
            false => Ok(Self(keys)),
        }
    }

    /// The number of keys.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Whether the token needs a key that is not in this set.
    #[must_use]
    pub fn lacks_key_of(&self, token: &str) -> bool {
        header(token).is_ok_and(|header| self.keys_for(&header).next().is_none())
    }

    /// Verifies the signature, the issuer if one is given, and that the token names one of the audiences if any are given. Returns the
    /// claims. They contain `exp`, but the caller has to compare that and `nbf` with its own clock.
    ///
    /// # Errors
    /// Why the token is refused.
    pub fn verified_claims(
        &self,
        token: &str,
        issuer: Option<&str>,
        audiences: &[String],
    ) -> Result<Value, TokenFlaw> {
        let header = header(token).map_err(TokenFlaw::Other)?;
        let mut validation = Validation::new(header.alg);
        (validation.validate_exp, validation.validate_nbf) = (false, false);
        validation.validate_aud = !audiences.is_empty();
        if validation.validate_aud {
            validation.set_audience(audiences);
            validation.required_spec_claims.insert("aud".to_owned());
        }
        if let Some(issuer) = issuer {
            validation.set_issuer(&[issuer]);
            validation.required_spec_claims.insert("iss".to_owned());
        }
        let mut why = "the provider has no key with its key id and algorithm";
        for key in self.keys_for(&header).take(TOKEN_KEYS_TRIED_MAX) {
            match jsonwebtoken::decode::<Value>(token, &key.public, &validation) {
                Ok(verified) => return Ok(verified.claims),
                Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => {
                    why = "its signature is wrong";
                }
                Err(error) => return Err(flaw(error.kind())),
            }
        }
        Err(TokenFlaw::Other(why))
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

fn flaw(error: &ErrorKind) -> TokenFlaw {
    TokenFlaw::Other(match error {
        ErrorKind::InvalidIssuer => return TokenFlaw::Issuer,
        ErrorKind::InvalidAudience => return TokenFlaw::Audience,
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => match claim.as_str()
        {
            "exp" => "it has no valid claim exp",
            "iss" => "it has no valid claim iss",
            "aud" => "it has no valid claim aud",
            _ => "it has a malformed claim",
        },
        _ => NO_JWT,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_may_have_a_sign_byte_and_either_kind_of_base64() {
        assert_eq!(integer(&Value::from("AP/+/w==")), Some(vec![0xff, 0xfe, 0xff]));
    }
}
