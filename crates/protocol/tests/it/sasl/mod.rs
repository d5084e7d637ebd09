//! The messages of the SASL mechanisms.

mod oauthbearer;

use ottla_protocol::sasl::*;

const RFC_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
const RFC_SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
const RFC_SALT: [u8; 16] =
    [0x5b, 0x6d, 0x99, 0x68, 0x9d, 0x12, 0x35, 0x8e, 0xec, 0xa0, 0x4b, 0x14, 0x12, 0x36, 0xfa, 0x81];

fn text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap()
}

/// Runs a whole exchange, and returns its messages.
fn exchange(mechanism: ScramMechanism, user: &str, password: &str, stored: &ScramCredential) -> Vec<String> {
    let (client, first) = ScramClient::begin(mechanism, user, password, RFC_NONCE);
    let seen = ScramFirst::parse(&first).unwrap();
    assert_eq!(seen.user, user);
    let (server, challenge) = seen.challenge(stored.clone(), RFC_SERVER_NONCE);
    let (client, proof) = client.prove(&challenge).unwrap();
    let mut said = vec![text(first), text(challenge), text(proof.clone())];
    match server.check(&proof) {
        Ok(last) => {
            client.check(&last).unwrap();
            said.push(text(last));
        }
        Err(error) => said.push(error.to_string()),
    }
    said
}

#[test]
fn the_example_of_rfc_7677() {
    let stored = ScramCredential::of_password(ScramMechanism::Sha256, "pencil", &RFC_SALT, 4096);
    assert_eq!(
        exchange(ScramMechanism::Sha256, "user", "pencil", &stored),
        [
            "n,,n=user,r=rOprNGfwEbeRWgbNEkqO",
            "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096",
            "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
            "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
        ]
    );
}

#[test]
fn names_with_signs_of_the_protocol_and_the_longer_hash() {
    let stored = ScramCredential::of_password(ScramMechanism::Sha512, "a,b=c", b"salt", 5000);
    assert_eq!((stored.stored_key.len(), stored.server_key.len()), (64, 64));
    let said = exchange(ScramMechanism::Sha512, "a=b,c", "a,b=c", &stored);
    assert!(said[0].starts_with("n,,n=a=3Db=2Cc,"), "{said:?}");
    assert!(said[3].starts_with("v="), "{said:?}");
}

#[test]
fn a_wrong_password_and_an_unknown_user_look_alike() {
    let mechanism = ScramMechanism::Sha256;
    let stored = ScramCredential::of_password(mechanism, "pencil", &scram_salt(b"drawn"), 4096);
    let decoy = ScramCredential::decoy(mechanism, "user", b"secret");
    assert_eq!(decoy, ScramCredential::decoy(mechanism, "user", b"secret"));
    assert_ne!(decoy, ScramCredential::decoy(mechanism, "other", b"secret"));
    assert_eq!(decoy.iterations, stored.iterations);
    for ScramCredential { salt, .. } in [&stored, &decoy] {
        assert!((25..=26).contains(&salt.len()), "{salt:?}");
        assert!(salt.iter().all(|it| it.is_ascii_digit() || it.is_ascii_lowercase()), "{salt:?}");
    }
    for credential in [&stored, &decoy] {
        assert_eq!(exchange(mechanism, "user", "crayon", credential)[3], "invalid credentials");
    }
    assert_eq!(exchange(mechanism, "user", "pencil", &decoy)[3], "invalid credentials");
}

#[test]
fn a_server_that_does_not_know_the_password_is_found_out() {
    let (client, first) = ScramClient::begin(ScramMechanism::Sha256, "user", "pencil", "abc");
    let credential = ScramCredential::decoy(ScramMechanism::Sha256, "user", b"of somebody else");
    let (_, challenge) = ScramFirst::parse(&first).unwrap().challenge(credential, "def");
    let (client, _) = client.prove(&challenge).unwrap();
    let error = client.check(b"v=AAAA").unwrap_err().to_string();
    assert_eq!(error, "the server refused: it does not know the password");
}

#[test]
fn what_no_client_should_say() {
    let parse = |message: &str| match ScramFirst::parse(message.as_bytes()) {
        Ok(first) => first.user,
        Err(error) => error.to_string(),
    };
    assert_eq!(parse("n,,n=user,r=abc,tokenauth=false"), "user");
    assert_eq!(parse("y,a=user,n=user,r=abc"), "user");
    let malformed = "malformed first SCRAM message";
    for message in
        ["", "n", "n,,", "x,,n=user,r=abc", "n,,n=,r=abc", "n,,n=user", "n,,n=user,r=", "n,,n=a=b,r=abc"]
    {
        assert_eq!(parse(message), malformed, "{message:?}");
    }
    assert_eq!(parse(&format!("n,,n=user,r={}", "x".repeat(256))), "user");
    assert_eq!(parse(&format!("n,,n=user,r={}", "x".repeat(257))), malformed);
    let long = "\u{10000}".repeat(255);
    assert_eq!(parse(&format!("n,,n={long},r={},tokenauth=false", "x".repeat(256))), long);
    assert_eq!(parse(&format!("n,,n={long}{long},r=abc")), malformed);
    assert_eq!(parse("p=tls-unique,,n=user,r=abc"), "channel binding is not supported");
    assert_eq!(parse("n,,m=x,n=user,r=abc"), "a mandatory SCRAM extension is not supported");
    assert_eq!(parse("n,,n=id,r=abc,tokenauth=true"), "a login by delegation token is not supported");
    assert_eq!(
        parse("n,a=root,n=user,r=abc"),
        "an authorization id other than the user's name is not supported"
    );
}

#[test]
fn a_proof_counts_for_its_own_exchange_alone() {
    let mechanism = ScramMechanism::Sha256;
    let stored = ScramCredential::of_password(mechanism, "pencil", &RFC_SALT, 4096);
    let (client, first) = ScramClient::begin(mechanism, "user", "pencil", "abc");
    let challenge = |nonce: &str| ScramFirst::parse(&first).unwrap().challenge(stored.clone(), nonce);
    let (_, message) = challenge("one");
    let (_, proof) = client.prove(&message).unwrap();
    let malformed = Err(SaslError::Malformed("final SCRAM message"));
    assert_eq!(challenge("two").0.check(&proof), malformed);
    let proof = text(proof);
    assert_eq!(challenge("one").0.check(proof.replace("c=biws", "c=eSws").as_bytes()), malformed);
    assert_eq!(challenge("one").0.check(b"c=biws,r=abcone"), malformed);
    assert!(challenge("one").0.check(proof.as_bytes()).is_ok());
}

#[test]
fn the_clients_nonce_may_be_repeated_once_and_nothing_else() {
    use base64::Engine as _;
    let stored = ScramCredential::of_password(ScramMechanism::Sha256, "pencil", &RFC_SALT, 4096);
    let proof = base64::engine::general_purpose::STANDARD.encode([0; 32]);
    let check = |nonce: &str| {
        let (server, _) = ScramFirst::parse(b"n,,n=user,r=abc").unwrap().challenge(stored.clone(), "one");
        server.check(format!("c=biws,r={nonce},p={proof}").as_bytes())
    };
    for nonce in ["abcone", "abcabcone"] {
        assert_eq!(check(nonce), Err(SaslError::Refused), "{nonce}: it depends on the proof");
    }
    for nonce in
        ["", "abc", "one", "abcabc", "xyzabcone", "abcabcabcone", "abcabctwo", "abconeabcone", "abconex"]
    {
        assert_eq!(check(nonce), Err(SaslError::Malformed("final SCRAM message")), "{nonce}");
    }
}

#[test]
fn a_client_does_not_work_for_a_hostile_server() {
    let prove = |challenge: &str| {
        let (client, _) = ScramClient::begin(ScramMechanism::Sha256, "user", "pencil", "abc");
        client.prove(challenge.as_bytes()).unwrap_err().to_string()
    };
    let unsupported = "the server's number of SCRAM iterations is not supported";
    assert_eq!(prove("r=abcdef,s=AAAA,i=4095"), unsupported);
    assert_eq!(prove("r=abcdef,s=AAAA,i=2000000000"), unsupported);
    assert_eq!(prove("r=abc,s=AAAA,i=4096"), "malformed SCRAM challenge");
    assert_eq!(prove("r=xyzdef,s=AAAA,i=4096"), "malformed SCRAM challenge");
    assert_eq!(prove("e=other-error"), "the server refused: other-error");
}

#[test]
fn plain() {
    let parse = |message: &str| PlainCredentials::parse(message.as_bytes());
    let bob = PlainCredentials { user: "bob".to_owned(), password: "s,=e".to_owned() };
    assert_eq!(PlainCredentials::parse(&bob.message()), Ok(bob.clone()));
    assert_eq!(parse("bob\0bob\0s,=e"), Ok(bob.clone()));
    assert!(matches!(parse("root\0bob\0s"), Err(SaslError::Unsupported(_))));
    for message in ["", "bob", "\0bob", "\0\0s", "\0bob\0", "\0bob\0s\0x"] {
        assert_eq!(parse(message), Err(SaslError::Malformed("PLAIN message")), "{message:?}");
    }
    assert!(bob.is_right(Some("s,=e")) && !bob.is_right(Some("s,=")) && !bob.is_right(None));
    assert!(!format!("{bob:?}").contains("s,=e"));
}
