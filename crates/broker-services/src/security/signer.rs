//! An identity provider's key, which signs tokens without the library that verifies them.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

pub struct Signer {
    id: &'static str,
    pair: EcdsaKeyPair,
}

impl Signer {
    pub fn new(id: &'static str) -> Signer {
        Signer {
            id,
            pair: EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING)
                .expect("random numbers are available"),
        }
    }

    pub fn public(&self) -> &[u8] {
        self.pair.public_key().as_ref()
    }

    pub fn jwk(&self) -> Value {
        let (x, y) = self.public()[1..].split_at(32);
        json!({"kty": "EC", "crv": "P-256", "kid": self.id, "use": "sig", "x": encoded(x), "y": encoded(y)})
    }

    /// A token with [`claims`], and these changes to them.
    pub fn token(&self, changes: Value) -> String {
        self.sign(&json!({"alg": "ES256", "kid": self.id}), &merged(claims(), changes))
    }

    pub fn sign(&self, header: &Value, claims: &Value) -> String {
        let message = unsigned(header, claims);
        let signature =
            self.pair.sign(&SystemRandom::new(), message.as_bytes()).expect("random numbers are available");
        format!("{message}.{}", encoded(signature))
    }
}

pub fn claims() -> Value {
    json!({"iss": "idp", "aud": "kafka", "sub": "alice", "exp": now_s() + 3600})
}

/// The object with these members; those that are null are removed.
pub fn merged(mut object: Value, mut changes: Value) -> Value {
    let members = object.as_object_mut().expect("claims are an object");
    members.append(changes.as_object_mut().expect("claims are an object"));
    members.retain(|_, value| !value.is_null());
    object
}

pub fn unsigned(header: &Value, claims: &Value) -> String {
    format!("{}.{}", encoded(header.to_string()), encoded(claims.to_string()))
}

pub fn encoded(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

pub fn now_s() -> u64 {
    std::time::UNIX_EPOCH.elapsed().expect("the clock is after 1970").as_secs()
}
