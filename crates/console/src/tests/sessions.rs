//! When the session of a visitor who has logged in ends.

use super::*;
use crate::sessions::{AUTHENTICATION_AGE_MAX, IDLE_MAX};

async fn logged_in() -> Browser {
    let login = Admission::Login { passwords: vec![SaslMechanism::Plain], tokens: None };
    let mut browser = Browser::of(login, false).await;
    browser.accepts_logins.store(true, Ordering::Relaxed);
    let answer = browser.send("POST", "/login", &[], "user=alice&password=x").await;
    assert_eq!(answer.status, 303, "{}", answer.body);
    browser
}

pub(super) async fn skip(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

#[tokio::test]
async fn revoked_credentials_cannot_submit_an_open_form() {
    let mut browser = logged_in().await;
    let form = browser.form().await;
    assert_eq!(browser.send("POST", "/change", &[], &form).await.status, 303);
    browser.accepts_logins.store(false, Ordering::Relaxed);
    assert_eq!(browser.send("POST", "/change", &[], &form).await.status, 401);
    assert_eq!(browser.entered(), 1);
}

#[tokio::test]
async fn revoked_credentials_end_the_session_permanently() {
    let browser = logged_in().await;
    for (is_accepted, status) in [(true, 200), (false, 303), (true, 303)] {
        browser.accepts_logins.store(is_accepted, Ordering::Relaxed);
        skip(AUTHENTICATION_AGE_MAX).await;
        // The original keeps its cookie.
        assert_eq!(browser.clone().get("/").await.status, status);
    }
}

#[tokio::test]
async fn a_session_ends_as_soon_as_a_page_finds_its_credentials_revoked() {
    let mut browser = logged_in().await;
    assert_eq!(browser.get("/login-refused").await.status, 401, "the credentials are still accepted");
    browser.accepts_logins.store(false, Ordering::Relaxed);
    assert_eq!(browser.clone().get("/login-refused").await.status, 303);
    assert_eq!(browser.get("/").await.status, 303);
}

#[tokio::test]
async fn automatic_refreshes_are_not_activity() {
    let mut browser = logged_in().await;
    for (cause, status) in [("visitor", 200), ("timer", 200), ("timer", 303)] {
        skip(IDLE_MAX * 2 / 3).await;
        assert_eq!(browser.send("GET", "/", &[("x-requested-with", cause)], "").await.status, status);
    }
}
