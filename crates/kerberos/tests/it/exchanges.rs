use std::time::Duration;

use ottla_kerberos::testing::{Login, SERVICE, keytab};
use ottla_kerberos::{Acceptor, Clock, EncryptionType, Keytab, Negotiation, Principal, Refusal, ReplayCache};

/// The time this many seconds from now.
fn at(seconds: i64) -> Duration {
    Duration::from_secs(1_800_000_000_u64.saturating_add_signed(seconds))
}

fn alice() -> Login {
    Login::new("alice@EXAMPLE.TEST", at(0))
}

struct Server {
    acceptor: Acceptor,
    replays: ReplayCache,
    clock: Clock,
    random: u8,
}

impl Server {
    fn new() -> Self {
        let keytab = Keytab::parse(&keytab(&[1, 2, 3, 4, 5, 6]), &Principal::parse(SERVICE)).unwrap();
        Self {
            acceptor: Acceptor { keytab, clock_skew: Duration::from_secs(300) },
            replays: ReplayCache::new(4),
            clock: Clock { now: at(0), uptime: Duration::from_secs(1000) },
            random: 1,
        }
    }

    fn accept(&self, first: &[u8]) -> Result<(Negotiation, Vec<u8>), Refusal> {
        self.acceptor.open(first)?.accept(&self.replays, self.clock, [self.random; 32])
    }

    fn log_in(&self, login: &Login) -> Result<(), Refusal> {
        let (negotiation, response) = self.accept(&login.first())?;
        finish(negotiation, &login.rest(&response))
    }
}

fn finish(mut negotiation: Negotiation, messages: &[Vec<u8>]) -> Result<(), Refusal> {
    let (last, others) = messages.split_last().unwrap();
    for message in others {
        (negotiation, _) = negotiation.step(message)?.unwrap();
    }
    assert!(negotiation.step(last)?.is_none());
    Ok(())
}

#[test]
fn valid_tickets_are_accepted() {
    let logins = [
        alice(),
        Login { is_mutual: true, ..alice() },
        Login { is_sealed: true, ..alice() },
        Login { client: "jürgen/web1@EXAMPLE.TEST", ..alice() },
        Login { service: "kafka/DB1@EXAMPLE.TEST", ..alice() },
        Login { service: "kafka/alias@EXAMPLE.TEST", ..alice() },
        Login { key_version: 6, key: 6, ..alice() },
        Login { key_version: 99, key: 6, ..alice() },
        Login { authorization_bytes: 64 << 10, ..alice() },
        Login { time: at(300), start: at(300), ..alice() },
        Login { time: at(-300), start: at(-900), end: at(-300), ..alice() },
        Login { transited: "OTHER.TEST", ticket_flags: 0x0008_0000, ..alice() },
    ];
    for (index, login) in logins.iter().enumerate() {
        let server = Server::new();
        assert_eq!(server.log_in(login), Ok(()), "{index}");
        assert_eq!(server.acceptor.open(&login.first()).unwrap().client.to_string(), login.client);
    }
}

#[test]
fn a_refusal_names_its_cause() {
    for (login, expected) in [
        (Login { time: at(301), ..alice() }, "clock skew: the client's clock is 301 s ahead"),
        (Login { time: at(-301), ..alice() }, "clock skew: the client's clock is 301 s behind"),
        (Login { start: at(301), ..alice() }, "only becomes valid in 301 s"),
        (Login { start: at(-900), end: at(-301), ..alice() }, "expired 301 s ago"),
        (Login { key_version: 7, key: 7, ..alice() }, "version 7, but the keytab has [6, 5, 4, 3, 2, 1]"),
        (Login { key: 7, ..alice() }, "wrong key: the keytab has no aes256"),
        (Login { key_type: EncryptionType::AES128, ..alice() }, "wrong key: the keytab has no aes128"),
        (Login { service: "kafka/db2@EXAMPLE.TEST", key: 7, ..alice() }, "wrong host"),
        (Login { service: "kafka@EXAMPLE.TEST", key: 7, ..alice() }, "wrong host"),
        (
            Login { service: "kafka/\n\x1b@A", ..alice() },
            r"for kafka/\n\u{1b}@A, but this broker is kafka/db1@",
        ),
        (Login { service: "HTTP/db1@EXAMPLE.TEST", ..alice() }, "wrong service name"),
        (Login { service: "kafka/db1@OTHER.TEST", ..alice() }, "wrong realm"),
        (Login { key_type: EncryptionType(23), ..alice() }, "the ticket uses rc4-hmac"),
        (Login { key_type: EncryptionType(16), ..alice() }, "the ticket uses des3-cbc-sha1"),
        (Login { session_key_type: EncryptionType(26), ..alice() }, "key uses camellia256-cts-cmac"),
        (Login { session_key_type: EncryptionType::AES128, ..alice() }, "malformed session key"),
        (Login { ticket_flags: 0x0100_0000, ..alice() }, "postdated"),
        (Login { transited: "OTHER.TEST", ..alice() }, "has not checked the realms"),
        (Login { client: "WELLKNOWN/ANONYMOUS@EXAMPLE.TEST", ..alice() }, "it is anonymous"),
        (Login { authorization_bytes: 128 << 10, ..alice() }, "more than 128 KiB"),
        (Login { security_layer: 4, ..alice() }, "security layer"),
    ] {
        let refusal = Server::new().log_in(&login).expect_err(expected).to_string();
        assert!(refusal.contains(expected), "{refusal}");
    }
}

#[test]
fn the_authenticator_must_be_intact_and_from_the_owner_of_the_ticket() {
    let bob = Login { client: "bob@EXAMPLE.TEST", ..alice() };
    let mut first = bob.first_with(&alice().ticket(), &bob.authenticator());
    let refusal = |first: &[u8]| Server::new().accept(first).err();
    assert_eq!(refusal(&first), Some(Refusal::InvalidTicket("it belongs to another client")));
    *first.last_mut().unwrap() ^= 1;
    assert_eq!(refusal(&first), Some(Refusal::Integrity("authenticator")));
}

#[test]
fn the_last_message_may_be_rotated_but_not_changed_or_reflected() {
    for login in [alice(), Login { is_sealed: true, ..alice() }] {
        let begin = || Server::new().accept(&login.first()).unwrap();
        let is_accepted = |last: &[u8]| finish(begin().0, &[last.to_vec()]).is_ok();
        let offer = begin().1;
        let mut last = login.rest(&offer).remove(0);
        last[7] = 12;
        last[16..].rotate_right(12);
        assert!(is_accepted(&last) && !is_accepted(&offer));
        for position in 6..last.len() {
            let mut changed = last.clone();
            changed[position] ^= 1;
            assert!(!is_accepted(&changed) && !is_accepted(&last[..position]), "{position}");
        }
    }
}

#[test]
fn an_authenticator_is_accepted_only_once() {
    let (mut server, first) = (Server::new(), alice().first());
    assert!(server.accept(&first).is_ok());
    server.clock.now = at(300);
    assert_eq!(server.log_in(&alice()), Ok(()), "another one with the same time");
    assert_eq!(server.accept(&first).err(), Some(Refusal::Replay));
}

#[test]
fn a_recorded_exchange_is_refused_after_a_restart() {
    let clock = Clock { now: at(10), uptime: Duration::from_secs(5) };
    let restarted = Server { clock, random: 2, ..Server::new() };
    assert_eq!(restarted.log_in(&alice()), Err(Refusal::PossibleReplay(10)));
    assert_eq!(restarted.log_in(&Login { time: at(6), ..alice() }), Ok(()));

    let mutual = Login { is_mutual: true, ..alice() };
    let first = mutual.first();
    let rest = mutual.rest(&Server::new().accept(&first).unwrap().1);
    assert!(matches!(finish(restarted.accept(&first).unwrap().0, &rest), Err(Refusal::Integrity(_))));
    assert_eq!(restarted.log_in(&mutual), Ok(()), "its clock may be behind");
}

#[test]
fn a_full_cache_refuses_replays_and_accepts_other_clients() {
    let (server, first) = (Server::new(), alice().first());
    assert!(server.accept(&first).is_ok());
    for second in 200..210 {
        assert_eq!(server.log_in(&Login { time: at(second), ..alice() }), Ok(()));
    }
    assert_eq!(server.accept(&first).err(), Some(Refusal::PossibleReplay(0)));
    // One client in 65,536 has the same hash as Alice.
    let others = ["bob@EXAMPLE.TEST", "carol@EXAMPLE.TEST"];
    assert!(others.into_iter().any(|client| server.log_in(&Login::new(client, at(-200))).is_ok()));
}
