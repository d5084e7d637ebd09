use super::*;
use crate::pool::BufferPool;
use crate::server::ClientKey;
use crate::server::memory::{FrameBuffer, MemoryBudgets};
use crate::server::{ListenerLimits, Reply};
use bytes::Bytes;
use std::task::Waker;

/// A listener that requires a login.
const LOGINS: &str = "SASL_PLAINTEXT";

struct Mute;

impl Service for Mute {
    fn call(&self, _connection: &Arc<ConnectionInfo>, _frame: Bytes) -> Reply {
        Reply::None
    }

    fn opened(&self, connection: &Arc<ConnectionInfo>) {
        connection.limit_login((connection.listener() == LOGINS).then_some(Duration::from_secs(30)));
    }

    fn closed(&self, connection: &Arc<ConnectionInfo>) {
        assert!(connection.is_over(), "what is noted about it from now on would stay");
    }
}

fn registry(limits: ConnectionLimits) -> Arc<Registry> {
    Arc::new(Registry::new(Arc::new(Mute), Arc::default(), limits))
}

fn admitted(registry: &Arc<Registry>, peer: &str) -> Result<Registration, Refusal> {
    admitted_on(registry, "PLAINTEXT", peer)
}

fn admitted_on(registry: &Arc<Registry>, listener: &str, peer: &str) -> Result<Registration, Refusal> {
    let peer = SocketAddr::new(peer.parse().expect("an address"), 1);
    registry.admit(peer, peer, &listener.into(), Instant::now())
}

#[test]
fn who_does_not_log_in_gives_way_when_all_places_are_taken() {
    let limits = ConnectionLimits { total_max: Some(3), ..Default::default() };
    let registry = registry(limits);
    let [known, first, second] =
        [(); 3].map(|()| admitted_on(&registry, LOGINS, "10.0.0.1").expect("there is room"));
    known.info().limit_login(None);
    assert_eq!(admitted(&registry, "10.0.0.2").err(), Some(Refusal::Total(3)), "they have just come");
    let (peer, later) = (SocketAddr::from(([10, 0, 0, 2], 1)), Instant::now() + LOGIN_PLACE_MIN);
    let commands = || [&known, &first, &second].map(|connection| connection.control().command());
    let admit = || registry.admit(peer, peer, &"PLAINTEXT".into(), later);
    let _third = admit().expect("a place");
    assert_eq!(commands(), [Command::Run, Command::EvictUnauthenticated, Command::Run]);
    let _fourth = admit().expect("a place");
    assert_eq!(commands(), [Command::Run, Command::EvictUnauthenticated, Command::EvictUnauthenticated]);
    assert_eq!(admit().err(), Some(Refusal::Total(3)), "all others are logged in or closing");
}

#[test]
fn who_does_not_shake_hands_gives_way_when_all_places_are_taken() {
    let registry = registry(ConnectionLimits { total_max: Some(2), ..Default::default() });
    let both = [(); 2].map(|()| admitted(&registry, "10.0.0.1").expect("there is room"));
    both.iter().for_each(Registration::begin_handshake);
    both[1].end_handshake();
    let (peer, later) = (SocketAddr::from(([10, 0, 0, 2], 1)), Instant::now() + LOGIN_PLACE_MIN);
    let admit = || registry.admit(peer, peer, &"PLAINTEXT".into(), later);
    let _third = admit().expect("a place");
    assert_eq!(
        both.each_ref().map(|one| one.control().command()),
        [Command::EvictUnauthenticated, Command::Run]
    );
    assert_eq!(admit().err(), Some(Refusal::Total(2)), "no handshake is left to close");
}

fn commands<const COUNT: usize>(connections: &[Registration; COUNT]) -> [Command; COUNT] {
    connections.each_ref().map(|connection| connection.control().command())
}

#[test]
fn who_has_more_than_half_of_the_places_makes_room_for_others() {
    let registry = registry(ConnectionLimits { total_max: Some(4), ..Default::default() });
    let mut eves = [(); 4].map(|()| admitted(&registry, "10.0.0.1").expect("there is room"));
    registry.sweep(registry.started + Duration::from_secs(1), None);
    // The first waits for the service, and nothing is transferred on the third.
    for (number, moved, waits) in [(0, 0, true), (1, 1, false), (3, 1, false)] {
        eves[number].account(&PollReport {
            bytes_in: moved,
            bytes_out: 0,
            requests: 0,
            waits,
            overdrawn: false,
            held_bytes: 0,
            is_greedy: false,
        });
    }
    assert_eq!(admitted(&registry, "10.0.0.1").err(), Some(Refusal::Total(4)), "she has them all");
    let alice = admitted(&registry, "10.0.0.2").expect("a place");
    assert_eq!(commands(&eves), [Command::Run; 4], "alice may have gone again");
    alice.settle();
    assert_eq!(
        commands(&eves),
        [Command::Run, Command::Run, Command::EvictSurplus, Command::Run],
        "the longest idle"
    );
    let bob = admitted(&registry, "10.0.0.3").expect("a place");
    bob.settle();
    alice.settle();
    assert_eq!(commands(&eves), [Command::Run, Command::EvictSurplus, Command::EvictSurplus, Command::Run]);
    assert_eq!(registry.stats.connections_rejected(), 2);
    for second in 2..4 {
        assert_eq!(admitted(&registry, "10.0.0.4").err(), Some(Refusal::Total(4)), "half is allowed");
        registry.sweep(registry.started + Duration::from_secs(second), None);
    }
}

#[test]
fn of_two_who_come_for_one_place_one_has_to_go() {
    let registry = registry(ConnectionLimits { total_max: Some(4), ..Default::default() });
    let eves = [(); 3].map(|()| admitted(&registry, "10.0.0.1").expect("there is room"));
    let _alice = admitted(&registry, "10.0.0.2").expect("there is room");
    let both = ["10.0.0.3", "10.0.0.4"].map(|peer| admitted(&registry, peer).expect("a place"));
    both.iter().for_each(Registration::settle);
    assert_eq!(commands(&eves), [Command::EvictSurplus, Command::Run, Command::Run]);
    assert_eq!(commands(&both), [Command::Run, Command::EvictSurplus]);
}

fn log_in(connection: &Registration, user: &str) {
    connection.info().set_principal(user.to_owned());
    connection.info().limit_login(None);
    connection.settle();
}

#[test]
fn a_user_who_has_all_places_loses_none_to_itself_nor_to_who_does_not_log_in() {
    let registry = registry(ConnectionLimits { total_max: Some(4), ..Default::default() });
    let come = || admitted_on(&registry, LOGINS, "10.0.0.1").expect("a place");
    let eves = [(); 4].map(|()| come());
    eves.iter().for_each(|connection| log_in(connection, "User:eve"));
    for _ in 0..3 {
        come().settle();
        let again = come();
        log_in(&again, "User:eve");
        assert_eq!(again.control().command(), Command::EvictSurplus);
    }
    assert_eq!(commands(&eves), [Command::Run; 4]);
    let alice = come();
    log_in(&alice, "User:alice");
    assert_eq!(alice.control().command(), Command::Run);
    assert_eq!(commands(&eves), [Command::EvictSurplus, Command::Run, Command::Run, Command::Run]);
}

#[test]
fn a_user_has_half_of_the_places_of_a_listener_wherever_it_comes_from() {
    let own = ListenerLimits { total_max: Some(4), creation_rate_max: None };
    let listeners = HashMap::from([(LOGINS.to_owned(), own)]);
    let registry = registry(ConnectionLimits { listeners, ..Default::default() });
    let elsewhere = [(); 9].map(|()| admitted(&registry, "10.0.0.9").expect("no limit"));
    elsewhere.iter().for_each(Registration::begin_handshake);
    let eves = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"]
        .map(|peer| admitted_on(&registry, LOGINS, peer).expect("there is room"));
    eves.iter().for_each(|connection| log_in(connection, "User:eve"));
    let alice = admitted_on(&registry, LOGINS, "10.0.0.1").expect("a place");
    let refused = Some(Refusal::Listener(4));
    assert_eq!(admitted_on(&registry, LOGINS, "10.0.0.5").err(), refused, "one stranger at a time");
    log_in(&alice, "User:alice");
    assert_eq!(commands(&eves), [Command::EvictSurplus, Command::Run, Command::Run, Command::Run]);
    let bob = admitted_on(&registry, LOGINS, "10.0.0.5").expect("a place");
    log_in(&bob, "User:bob");
    assert_eq!(commands(&eves), [Command::EvictSurplus, Command::EvictSurplus, Command::Run, Command::Run]);
}

#[test]
fn brokers_make_no_room_for_clients() {
    let exempt_listener = Some("BROKERS".to_owned());
    let registry = registry(ConnectionLimits { total_max: Some(3), exempt_listener, ..Default::default() });
    let brokers = [(); 3].map(|()| admitted_on(&registry, "BROKERS", "10.0.0.1").expect("no limit"));
    assert_eq!(admitted(&registry, "10.0.0.2").err(), Some(Refusal::Total(3)));
    assert_eq!(commands(&brokers), [Command::Run; 3]);
}

#[test]
fn brokers_do_not_count_with_the_clients_of_their_address() {
    let exempt_listener = Some("BROKERS".to_owned());
    let limits = ConnectionLimits { per_ip_max: Some(1), exempt_listener, ..Default::default() };
    let registry = registry(limits);
    let brokers = [(); 2].map(|()| admitted_on(&registry, "BROKERS", "10.0.0.1").expect("no limit"));
    let _client = admitted(&registry, "10.0.0.1").expect("the first client");
    drop(brokers);
    assert_eq!(admitted(&registry, "10.0.0.1").err(), Some(Refusal::PerIp(1)), "its place is taken still");
    assert!(admitted_on(&registry, "BROKERS", "10.0.0.1").is_ok());
}

#[test]
fn a_network_of_ipv6_counts_as_one_address_unless_one_of_its_own_is_named() {
    let named = "2001:db8::7".parse().expect("an address");
    let per_ip_overrides = HashMap::from([(named, 1)]);
    let limits = ConnectionLimits { per_ip_max: Some(1), per_ip_overrides, ..Default::default() };
    let registry = registry(limits);
    let first = admitted(&registry, "2001:db8::1").expect("the first");
    assert_eq!(admitted(&registry, "2001:db8::2").err(), Some(Refusal::PerIp(1)));
    let _named = admitted(&registry, "2001:db8::7").expect("its own");
    let _elsewhere = admitted(&registry, "2001:db8:0:1::1").expect("another network");
    drop(first);
    assert!(admitted(&registry, "2001:db8::2").is_ok(), "the place was given back");
}

/// Lets ten seconds pass. In each, this many bytes are transferred on the connections; the flags say whether their clients are greedy.
fn pass_time(registry: &Registry, connections: &mut [Registration; 2], reports: [(u64, bool); 2]) {
    for second in 0..10 {
        registry.sweep(registry.started + Duration::from_secs(second), None);
        for (connection, (moved, is_greedy)) in connections.iter_mut().zip(reports) {
            connection.account(&PollReport {
                bytes_in: 0,
                bytes_out: moved,
                requests: 0,
                waits: false,
                overdrawn: false,
                held_bytes: 50_000,
                is_greedy,
            });
        }
    }
}

#[test]
fn who_moves_a_byte_now_and_then_is_closed_when_others_wait_for_the_memory_it_holds() {
    let registry = registry(ConnectionLimits::default());
    let memories = MemoryBudgets::new(BufferPool::new(0), &registry.stats, Some(100_000));
    let memory = memories.of(ConnectionClass::Clients);
    let share = memory.share_of(ClientKey::at([10, 0, 0, 1].into()));
    let _held = FrameBuffer::copied(&share, &[0; 100_000]);
    assert!(!share.admits(Waker::noop()), "somebody waits");
    let mut both = [(); 2].map(|()| admitted(&registry, "10.0.0.1").expect("no limits"));
    pass_time(&registry, &mut both, [(1, true), (20_000, true)]);
    registry.make_room(memory);
    assert_eq!(both.each_ref().map(|one| one.control().command()), [Command::CloseStalled, Command::Run]);
}

#[test]
fn nobody_is_closed_for_what_another_has_taken_beyond_half() {
    let registry = registry(ConnectionLimits::default());
    let memories = MemoryBudgets::new(BufferPool::new(0), &registry.stats, Some(100_000));
    let memory = memories.of(ConnectionClass::Clients);
    let [eve, alice] = ["eve", "alice"].map(|client| memory.share_of(ClientKey::User(client.into())));
    let _unread = FrameBuffer::copied(&eve, &[0; 300_000]);
    let _some = FrameBuffer::copied(&alice, &[0; 20_000]);
    let mut both = [(); 2].map(|()| admitted(&registry, "10.0.0.1").expect("no limits"));
    pass_time(&registry, &mut both, [(1, true), (1, false)]);
    let commands = || {
        registry.make_room(memory);
        both.each_ref().map(|one| one.control().command())
    };
    assert_eq!(commands(), [Command::CloseStalled, Command::Run]);
    let _more = FrameBuffer::copied(&alice, &[0; 10_000]);
    assert_eq!(commands(), [Command::CloseStalled; 2], "it is short for the others, too");
}
