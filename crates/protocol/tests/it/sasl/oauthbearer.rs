//! The messages of SASL/OAUTHBEARER.

use ottla_protocol::sasl::*;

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
