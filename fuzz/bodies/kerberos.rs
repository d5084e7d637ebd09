//! The body of the fuzz target `kerberos`; the tests of `ottla-kerberos` replay its corpus through the same function.

use std::time::Duration;

use ottla_kerberos::testing::{Login, SERVICE, keytab};
use ottla_kerberos::{Acceptor, Clock, Keytab, Krb5Conf, Negotiation, Principal, ReplayCache, Rules};

const NOW: Duration = Duration::from_secs(1_800_000_000);

/// The first byte says what the rest is. Tickets and authenticators are encrypted here, so that they reach their parsers.
pub fn kerberos(data: &[u8]) {
    let Some((kind, data)) = data.split_first() else { return };
    let (login, text) = (Login::new("alice@EXAMPLE.TEST", NOW), String::from_utf8_lossy(data));
    match kind {
        b'f' => drop(accept(data)),
        b't' => drop(accept(&login.first_with(data, &login.authenticator()))),
        b'a' => drop(accept(&login.first_with(&login.ticket(), data))),
        b'l' => drop(accept(&login.first()).expect("it is valid").step(data)),
        b'k' => drop(Keytab::parse(data, &Principal::parse(SERVICE))),
        b'c' => drop(Krb5Conf::default().add(&text, |_, _| Ok(()))),
        b'r' => {
            let (rule, name) = text.split_once('\n').unwrap_or((&text, SERVICE));
            let Ok(rules) = Rules::parse(&[rule.to_owned()]) else { return };
            let Ok(user) = rules.user(&Principal::parse(name), "EXAMPLE.TEST") else { return };
            assert!(!user.is_empty() && !user.contains(['/', '@']));
        }
        _ => {}
    }
}

/// No message is accepted twice, and no refusal contains a control character.
fn accept(first: &[u8]) -> Option<Negotiation> {
    let keytab = Keytab::parse(&keytab(&[1]), &Principal::parse(SERVICE)).expect("it is valid");
    let (acceptor, replays) =
        (Acceptor { keytab, clock_skew: Duration::from_secs(300) }, ReplayCache::new(1));
    let attempt = || acceptor.open(first)?.accept(&replays, Clock { now: NOW, uptime: NOW }, [0; 32]);
    let (negotiation, _) =
        attempt().inspect_err(|why| assert!(!why.to_string().contains(char::is_control))).ok()?;
    assert!(attempt().is_err());
    Some(negotiation)
}
