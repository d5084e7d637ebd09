//! Sign-on with OpenID Connect, and with the token that a proxy passes on.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::provider::{LIFETIME, MockProvider, new_key};
use super::sessions::skip;
use super::*;

const URL: &str = "https://kafka.example/tools/kafka";

/// A browser with all of its cookies, behind a proxy that replaces the public path.
#[derive(Clone)]
struct Visitor {
    broker: Browser,
    provider: MockProvider,
    cookies: BTreeMap<String, String>,
    headers: Vec<(&'static str, String)>,
}

async fn broker(provider: &MockProvider) -> Browser {
    let issuer = provider.state().issuer.clone();
    let sign_on = SignOn {
        url: format!("{URL}/"),
        issuer: issuer.clone(),
        client_id: "console".to_owned(),
        client_secret: None,
        scopes: vec!["offline_access".to_owned()],
        audience: None,
        trust: None,
    };
    let tokens = TokenLogin {
        issuer: Some(issuer),
        audiences: vec!["kafka".to_owned()],
        user_claim: "sub".to_owned(),
        has_groups: Arc::new(|claims| claims.get("groups").is_some()),
        sign_on: Some(sign_on),
    };
    let broker = Browser::of(Admission::Login { passwords: Vec::new(), tokens: Some(tokens) }, false).await;
    broker.accepts_logins.store(true, Ordering::Relaxed);
    broker
}

impl Answer {
    #[track_caller]
    fn location(&self) -> &str {
        self.headers.get("location").expect(&self.body).to_str().unwrap()
    }

    #[track_caller]
    fn assert_refusal(&self, status: u16, reason: &str) {
        assert!(
            self.status == status && self.body.contains(reason),
            "{reason}: {} {}",
            self.status,
            self.body
        );
    }
}

impl Visitor {
    async fn new() -> Visitor {
        let provider = MockProvider::start().await;
        Visitor { broker: broker(&provider).await, provider, cookies: BTreeMap::new(), headers: Vec::new() }
    }

    async fn signed_in() -> Visitor {
        let mut visitor = Visitor::new().await;
        assert_eq!(visitor.sign_in().await.location(), format!("{URL}/"));
        visitor.let_short_cookies_expire();
        visitor
    }

    fn let_short_cookies_expire(&mut self) {
        self.cookies.retain(|name, _| !name.starts_with("__Host-ottla-signed-in"));
    }

    async fn send(&mut self, method: &str, path: &str, body: &str) -> Answer {
        let cookies =
            Vec::from_iter(self.cookies.iter().map(|(name, value)| format!("{name}={value}"))).join("; ");
        let mut headers = Vec::from_iter(self.headers.iter().map(|(name, value)| (*name, value.as_str())));
        headers.extend([("host", "kafka.example"), ("cookie", &cookies)]);
        let answer = self.broker.clone().send(method, path, &headers, body).await;
        for cookie in answer.headers.get_all("set-cookie").iter().map(|cookie| cookie.to_str().unwrap()) {
            let (name, value) = cookie.split(';').next().unwrap().split_once('=').unwrap();
            self.cookies.insert(name.to_owned(), value.to_owned());
        }
        self.cookies.retain(|_, value| !value.is_empty());
        answer
    }

    async fn get(&mut self, path: &str) -> Answer {
        self.send("GET", path, "").await
    }

    /// Returns the callback.
    async fn begin(&mut self, path: &str) -> String {
        let answer = self.get(path).await;
        self.provider.authorize(answer.location())
    }

    async fn sign_in(&mut self) -> Answer {
        let callback = self.begin("/auth/login").await;
        self.get(&callback).await
    }

    async fn is_admitted(&mut self) -> bool {
        self.get("/").await.status == 200
    }

    async fn form(&mut self) -> String {
        let page = self.get("/").await.body;
        format!(
            "csrf={}",
            page.split_once("name=\"csrf\" value=\"").expect(&page).1.split('"').next().unwrap()
        )
    }
}

#[tokio::test]
async fn a_callback_at_another_broker_leads_to_the_requested_page() {
    let mut visitor = Visitor::new().await;
    let login = visitor.get("/?name=a+b").await.location().strip_prefix(URL).unwrap().to_owned();
    let (first_tab, second_tab) =
        (visitor.begin(&login).await, visitor.begin("/auth/login?next=//other.example").await);
    visitor.broker = broker(&visitor.provider).await;
    let answer = visitor.get(&first_tab).await;
    assert_eq!(answer.location(), format!("{URL}/?name=a+b"));
    let mut cookies = answer.headers.get_all("set-cookie").iter().map(|cookie| cookie.to_str().unwrap());
    assert!(
        cookies
            .all(|it| it.starts_with("__Host-") && it.contains("; Path=/; HttpOnly; SameSite=Lax; Secure"))
    );
    assert_eq!(visitor.get(&second_tab).await.location(), format!("{URL}/"));
    assert!(visitor.get("/").await.body.contains("anna"));
}

#[tokio::test]
async fn an_attempt_that_another_host_has_stored_is_not_finished() {
    let mut visitor = Visitor::new().await;
    let callback = visitor.begin("/auth/login").await;
    let (name, value) = visitor.cookies.pop_first().unwrap();
    visitor.cookies.insert(name.strip_prefix("__Host-").unwrap().to_owned(), value);
    visitor.get(&callback).await.assert_refusal(401, "began in another browser");
}

#[tokio::test]
async fn a_callback_works_once_and_only_in_its_browser() {
    let mut visitor = Visitor::new().await;
    let mut other = visitor.clone();
    let callback = visitor.begin("/auth/login").await;
    let own_callback = other.begin("/auth/login").await;
    other.get(&callback).await.assert_refusal(401, "another browser");
    visitor.get(&callback.replace("state=", "state=x")).await.assert_refusal(401, "another browser");
    for issuer in ["&iss=x", "&none="] {
        visitor
            .clone()
            .get(&callback.replace("&iss=", issuer))
            .await
            .assert_refusal(401, "configured identity provider");
    }
    let mut copy = visitor.clone();
    assert_eq!(visitor.get(&callback).await.status, 303);
    assert_eq!(visitor.get(&callback).await.location(), format!("{URL}/"), "going back does no harm");
    copy.get(&callback).await.assert_refusal(401, "already used");
    // A stolen code does not fit the verifier of another attempt.
    let stolen = visitor.clone().begin("/auth/login").await;
    let injected =
        format!("{}&{}", stolen.split_once('&').unwrap().0, own_callback.split_once('&').unwrap().1);
    other.get(&injected).await.assert_refusal(401, "issued no tokens");
    assert!(visitor.is_admitted().await && !copy.is_admitted().await && !other.is_admitted().await);
}

#[tokio::test]
async fn an_invalid_id_token_admits_nobody() {
    let mut visitor = Visitor::new().await;
    for (claims, reason) in [
        (json!({"nonce": "x"}), "its nonce"),
        (json!({"nonce": null}), "its nonce"),
        (json!({"aud": "other"}), "its audience"),
        (json!({"aud": ["console", "other"]}), "another client"),
        (json!({"azp": "other"}), "another client"),
        (json!({"iss": "https://other.example"}), "its issuer"),
        (json!({"exp": 1000}), "has expired"),
        (json!({"iat": 1_u64 << 40}), "not valid yet"),
        (json!({"sub": ""}), "lacks the claim"),
    ] {
        visitor.provider.state().id_claims = claims;
        visitor.sign_in().await.assert_refusal(401, reason);
    }
    visitor.provider.state().id_claims = json!({});
    visitor.provider.state().foreign_key = Some(new_key());
    visitor.sign_in().await.assert_refusal(401, "signature is wrong");
    assert!(!visitor.is_admitted().await);

    // The provider publishes the new key.
    let key = visitor.provider.state().foreign_key.take().unwrap();
    visitor.provider.state().key = key;
    assert_eq!(visitor.sign_in().await.status, 303);
}

#[tokio::test]
async fn a_page_explains_why_the_cluster_cannot_use_an_access_token() {
    let mut visitor = Visitor::new().await;
    let groups: Value = (0..500).map(|number| format!("a-group-with-a-long-name-{number}")).collect();
    visitor.provider.state().id_claims = json!({"groups": groups});
    visitor.sign_in().await.assert_refusal(401, "not in the access token");
    visitor.provider.state().access_claims = json!({"groups": groups});
    assert_eq!(visitor.clone().sign_in().await.status, 303);

    visitor.provider.state().id_claims = json!({});
    visitor.broker.accepts_logins.store(false, Ordering::Relaxed);
    for (claims, reason) in
        [(json!({"aud": "account"}), "expected.audience is kafka"), (json!({"sub": null}), "no claim sub")]
    {
        visitor.provider.state().access_claims = claims;
        visitor.sign_in().await.assert_refusal(401, reason);
    }
    visitor.provider.state().access_claims = json!({"groups": "x".repeat(64 << 10)});
    visitor.sign_in().await.assert_refusal(401, "exceeds 64 KiB");
    visitor.provider.state().is_opaque = true;
    visitor.sign_in().await.assert_refusal(401, "is opaque");
}

#[tokio::test]
async fn concurrent_requests_use_a_rotating_refresh_token_once() {
    let visitor = Visitor::signed_in().await;
    for round in 1..=3 {
        skip(LIFETIME).await;
        let tabs = join_all((0..4).map(async |_| visitor.clone().is_admitted().await)).await;
        assert_eq!((tabs, visitor.provider.state().renewals), (vec![true; 4], round));
    }
}

#[tokio::test]
async fn a_session_outlasts_an_outage_of_the_provider_but_not_a_disabled_user() {
    let mut visitor = Visitor::signed_in().await;
    visitor.provider.state().outage = Some(StatusCode::NOT_FOUND);
    skip(LIFETIME / 2).await;
    assert!(visitor.is_admitted().await, "the first token is still valid");
    skip(LIFETIME / 2).await;
    visitor.get("/").await.assert_refusal(502, "Identity provider unavailable");
    visitor.provider.state().outage = None;
    skip(LIFETIME).await;
    let form = visitor.form().await;

    visitor.provider.state().refresh_tokens.clear();
    skip(LIFETIME).await;
    visitor.send("POST", "/change", &form).await.assert_refusal(401, "nothing was changed");
    assert_eq!(visitor.broker.entered(), 0);
    assert!(visitor.get("/").await.location().starts_with(&format!("{URL}/auth/login")));
}

#[tokio::test]
async fn a_renewal_names_the_granted_scope_and_a_refusal_with_status_500_ends_the_session() {
    let mut visitor = Visitor::new().await;
    visitor.provider.state().scope = Some("api://console/kafka");
    visitor.sign_in().await;
    skip(LIFETIME).await;
    assert!(visitor.is_admitted().await);
    visitor.provider.state().refresh_tokens.clear();
    visitor.provider.state().refusal = StatusCode::INTERNAL_SERVER_ERROR;
    skip(LIFETIME / 2).await;
    assert!(!visitor.is_admitted().await);
}

#[tokio::test]
async fn a_session_outlives_its_last_renewal_by_at_most_half_an_hour() {
    let mut visitor = Visitor::new().await;
    visitor.provider.state().lifetime = Duration::from_hours(24);
    visitor.sign_in().await;
    visitor.provider.state().outage = Some(StatusCode::NOT_FOUND);
    skip(Duration::from_mins(20)).await;
    assert!(visitor.is_admitted().await);
    skip(Duration::from_mins(11)).await;
    visitor.get("/").await.assert_refusal(502, "Identity provider unavailable");
}

#[tokio::test]
async fn the_link_to_the_providers_logout_has_the_id_token_and_a_return_address() {
    let mut visitor = Visitor::new().await;
    visitor.provider.state().has_logout = true;
    visitor.sign_in().await;
    let (form, mut copy) = (visitor.form().await, visitor.clone());
    let link = "/logout?client_id=console&amp;logout_uri=https%3A%2F%2Fkafka.example%2Ftools%2Fkafka%2F&amp;id_token_hint=ey";
    visitor.send("POST", "/logout", &form).await.assert_refusal(200, link);
    assert!(!visitor.is_admitted().await && !copy.is_admitted().await);
}

#[tokio::test]
async fn a_broker_that_lacks_a_new_session_explains_instead_of_redirecting() {
    let mut visitor = Visitor::new().await;
    visitor.sign_in().await;
    visitor.broker = broker(&visitor.provider).await;
    visitor.get("/").await.assert_refusal(401, "session affinity");
    visitor.let_short_cookies_expire();
    assert!(visitor.get("/").await.location().starts_with(&format!("{URL}/auth/login")));
    visitor.headers.push(("sec-fetch-site", "same-origin".to_owned()));
    let answer = visitor.get("/?name=a").await;
    assert_eq!(
        answer.headers["refresh"],
        format!("0; url={URL}/auth/login?next=%2F%3Fname%3Da"),
        "a form may not be redirected"
    );
    visitor.headers.push(("x-requested-with", "timer".to_owned()));
    assert_eq!(
        visitor.get("/").await.location(),
        "./login",
        "a script cannot follow a redirect to the provider"
    );
}

#[tokio::test]
async fn a_logout_revokes_the_refresh_token_and_does_not_sign_in_again() {
    let mut visitor = Visitor::signed_in().await;
    let (form, mut copy) = (visitor.form().await, visitor.clone());
    assert_eq!(visitor.send("POST", "/logout", &form).await.status, 303);
    assert!(visitor.provider.state().refresh_tokens.is_empty() && !copy.is_admitted().await);
    assert_eq!(visitor.get("/").await.location(), "./login?next=%2F");
    assert!(visitor.get("/login").await.body.contains("Sign in with single sign-on"));
}

#[tokio::test]
async fn unfinished_attempts_do_not_fill_the_browsers_cookies() {
    let mut visitor = Visitor::new().await;
    for _ in 0..100 {
        visitor.get("/auth/login").await;
    }
    assert!(visitor.cookies.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() < 4096);
    assert_eq!(visitor.sign_in().await.status, 303);
}

#[tokio::test]
async fn a_provider_that_is_down_and_a_wrong_path_or_host_are_explained() {
    let mut visitor = Visitor::new().await;
    visitor.provider.state().outage = Some(StatusCode::NOT_FOUND);
    visitor.get("/auth/login").await.assert_refusal(502, "openid-configuration");
    visitor.get("/ui/auth/login").await.assert_refusal(401, "additional path /ui/");
    visitor.headers.push(("host", "localhost".to_owned()));
    visitor.get("/auth/login").await.assert_refusal(401, "works only at");
}

#[tokio::test]
async fn a_token_in_a_header_counts_only_from_a_trusted_proxy() {
    let mut visitor = Visitor::new().await;
    let provider = visitor.provider.clone();
    let token = || provider.state().token(&new_key(), &[]);
    visitor.headers = vec![("authorization", format!("Bearer {}", token()))];
    assert!(!visitor.is_admitted().await);
    visitor.get("/login").await.assert_refusal(401, "comes from 127.0.0.1");

    visitor.broker.peer = TRUSTED;
    let form = visitor.form().await;
    visitor.headers =
        vec![("authorization", "Bearer id-token".to_owned()), ("x-auth-request-access-token", token())];
    assert!(visitor.get("/").await.body.contains("anna"));
    // The proxy has renewed the token, and chosen another broker.
    visitor.headers = vec![("x-forwarded-access-token", token())];
    visitor.broker = Browser { peer: TRUSTED, ..broker(&provider).await };
    assert_eq!(visitor.send("POST", "/change", &form).await.status, 303);
    assert_eq!(visitor.send("POST", "/change", "csrf=wrong").await.status, 403);
    let mut other_user = visitor.clone();
    other_user.headers[0].1 = provider.state().token(&new_key(), &[&json!({"sub": "ben"})]);
    assert_eq!(other_user.send("POST", "/change", &form).await.status, 403);
    assert_eq!(visitor.broker.entered(), 1);

    let session_id = crate::sessions::digest(&visitor.headers.remove(0).1);
    let console_id = &crate::sessions::digest(&format!("{URL}/"))[..8];
    visitor.cookies.insert(format!("__Host-ottla-console-0-{console_id}"), session_id);
    assert!(!visitor.is_admitted().await, "no cookie replaces the header");
    visitor.headers = vec![("x-forwarded-access-token", "opaque".to_owned())];
    visitor.broker.accepts_logins.store(false, Ordering::Relaxed);
    visitor.get("/login").await.assert_refusal(401, "is opaque");
}

#[tokio::test]
async fn consent_is_requested_only_from_a_provider_that_needs_it_for_refresh_tokens() {
    let mut visitor = Visitor::signed_in().await;
    assert!(!visitor.get("/auth/login").await.location().contains("prompt="));
    visitor.provider.state().needs_consent = true;
    for outlives_first_token in [false, true] {
        visitor.sign_in().await;
        skip(LIFETIME).await;
        assert_eq!(visitor.is_admitted().await, outlives_first_token);
    }
}
