//! An OpenID provider on loopback, whose behaviour a test can change.

use std::collections::HashMap;
use std::sync::Mutex;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use axum::body::Bytes;
use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use super::*;
use crate::sessions::{digest, lock};
use crate::visit::Fields;

pub(super) const LIFETIME: Duration = Duration::from_secs(240);

pub(super) struct Behaviour {
    pub issuer: String,
    /// The published key.
    pub key: EcdsaKeyPair,
    /// Signs ID tokens in place of the published key.
    pub foreign_key: Option<EcdsaKeyPair>,
    pub id_claims: Value,
    pub access_claims: Value,
    pub is_opaque: bool,
    /// The status of all responses during an outage.
    pub outage: Option<StatusCode>,
    /// Whether it issues refresh tokens only with `prompt=consent`.
    pub needs_consent: bool,
    /// The only scope that it grants, and that a renewal must name, as Entra ID requires.
    pub scope: Option<&'static str>,
    /// The status with which it refuses a grant.
    pub refusal: StatusCode,
    pub has_logout: bool,
    pub lifetime: Duration,
    /// Each can be used once.
    pub refresh_tokens: Vec<String>,
    pub renewals: usize,
    /// The authorization requests, by their codes.
    codes: HashMap<String, Fields>,
}

#[derive(Clone)]
pub(super) struct MockProvider(Arc<Mutex<Behaviour>>);

pub(super) fn new_key() -> EcdsaKeyPair {
    EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap()
}

impl MockProvider {
    pub(super) async fn start() -> MockProvider {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let provider = MockProvider(Arc::new(Mutex::new(Behaviour {
            issuer: format!("http://{}", listener.local_addr().unwrap()),
            key: new_key(),
            foreign_key: None,
            id_claims: json!({}),
            access_claims: json!({}),
            is_opaque: false,
            outage: None,
            needs_consent: false,
            scope: None,
            refusal: StatusCode::BAD_REQUEST,
            has_logout: false,
            lifetime: LIFETIME,
            refresh_tokens: Vec::new(),
            renewals: 0,
            codes: HashMap::new(),
        })));
        let served = provider.clone();
        let routes = Router::new().fallback(move |uri: axum::http::Uri, body: Bytes| {
            let (status, body) = served.state().respond(uri.path(), &Fields::parse(&body));
            async move { (status, body.to_string()) }
        });
        tokio::spawn(HttpAcceptor::new(listener, HTTP_LIMITS).serve(routes));
        provider
    }

    pub(super) fn state(&self) -> std::sync::MutexGuard<'_, Behaviour> {
        lock(&self.0)
    }

    /// Signs the visitor in, and returns the callback's path and query.
    pub(super) fn authorize(&self, url: &str) -> String {
        let request = Fields::parse(url.split_once("/authorize?").expect(url).1.as_bytes());
        assert_eq!(request.text("redirect_uri"), "https://kafka.example/tools/kafka/auth/callback");
        let (code, mut state) = (random_token(), self.state());
        let callback =
            format!("/auth/callback?code={code}&state={}&iss={}", request.text("state"), state.issuer);
        state.codes.insert(code, request);
        callback
    }
}

impl Behaviour {
    pub(super) fn token(&self, key: &EcdsaKeyPair, changes: &[&Value]) -> String {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let mut claims =
            json!({"iss": self.issuer, "sub": "anna", "aud": "kafka", "iat": now, "exp": now + 3600});
        for change in changes {
            claims.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        }
        let encoded = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let message = format!("{}.{}", encoded(&json!({"alg": "ES256", "kid": "one"})), encoded(&claims));
        format!(
            "{message}.{}",
            URL_SAFE_NO_PAD.encode(key.sign(&SystemRandom::new(), message.as_bytes()).unwrap())
        )
    }

    fn respond(&mut self, path: &str, form: &Fields) -> (StatusCode, Value) {
        let issuer = &self.issuer;
        let body = match path {
            _ if let Some(status) = self.outage => return (status, json!({})),
            "/.well-known/openid-configuration" => json!({
                "issuer": issuer,
                "authorization_endpoint": format!("{issuer}/authorize"),
                "token_endpoint": format!("{issuer}/token"),
                "revocation_endpoint": format!("{issuer}/revoke"),
                "end_session_endpoint": self.has_logout.then(|| format!("{issuer}/logout")),
                "jwks_uri": format!("{issuer}/keys"),
                "authorization_response_iss_parameter_supported": true,
            }),
            "/keys" => {
                let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
                let (x, y) = (URL_SAFE_NO_PAD.encode(x), URL_SAFE_NO_PAD.encode(y));
                json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": "one", "x": x, "y": y}]})
            }
            "/revoke" => {
                self.refresh_tokens.retain(|token| token != form.text("token"));
                json!({})
            }
            _ => match self.grant(form) {
                Some(tokens) => tokens,
                None if self.refusal.is_server_error() => {
                    return (self.refusal, json!({"error": "invalid_request"}));
                }
                None => return (self.refusal, json!({"error": "invalid_grant"})),
            },
        };
        (StatusCode::OK, body)
    }

    fn grant(&mut self, form: &Fields) -> Option<Value> {
        let (mut id_claims, mut is_offline) = (json!({"aud": "console"}), true);
        if let Some(used) = form.get("refresh_token") {
            self.renewals += 1;
            (form.text("scope") == self.scope.unwrap_or("openid offline_access")).then_some(())?;
            let position = self.refresh_tokens.iter().position(|token| token == used)?;
            self.refresh_tokens.remove(position);
        } else {
            let request = self.codes.remove(form.text("code"))?;
            (digest(form.text("code_verifier")) == request.text("code_challenge")).then_some(())?;
            id_claims["nonce"] = request.text("nonce").into();
            is_offline = !self.needs_consent || request.text("prompt") == "consent";
        }
        self.refresh_tokens.extend(is_offline.then(random_token));
        Some(json!({
            "access_token": if self.is_opaque { random_token() } else { self.token(&self.key, &[&self.access_claims]) },
            "id_token": self.token(self.foreign_key.as_ref().unwrap_or(&self.key), &[&id_claims, &self.id_claims]),
            "refresh_token": self.refresh_tokens.last().filter(|_| is_offline),
            "expires_in": self.lifetime.as_secs(),
            "scope": self.scope,
        }))
    }
}
