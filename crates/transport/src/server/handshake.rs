//! TLS handshakes of accepted connections. Each runs on the connection's own task and has a time limit. Addresses take turns, and
//! the number of concurrent handshakes is limited. These turns are not those of the broker's work queues: no user is known yet, and a
//! handshake gives up its turn between its steps.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::num::NonZero;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{Notify, Semaphore, SemaphorePermit, oneshot};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::limited_stream::LimitedStream;
use super::memory::ConnectionClass;
use super::registry::{Command, Registration};
use super::{ConnectionInfo, Occupancy, network};
use crate::limits::{
    ALERT_LINGER_BYTES_MAX, ALERT_LINGER_MAX, HANDSHAKE_MAX, HANDSHAKE_PLACE_MIN, HANDSHAKES_MAX,
    TLS_UNREAD_BYTES_MAX,
};
use crate::tls::{
    ServerTls, explain_handshake, is_certificate_rejection, is_disconnection, with_rejected_subject,
};

/// First byte of a TLS handshake.
pub(super) const TLS_HANDSHAKE: u8 = 0x16;

/// The answer to TLS on a listener without it: a fatal alert, `unexpected_message`.
pub(super) const TLS_REFUSAL: [u8; 7] = [0x15, 3, 3, 0, 2, 2, 10];

/// A connection with TLS.
pub(super) type TlsConnection = TlsStream<LimitedStream<TcpStream>>;

/// The handshakes in progress. Those of clients do not delay those of brokers.
#[derive(Debug)]
pub(super) struct Handshakes([ClassHandshakes; ConnectionClass::ALL.len()]);

impl Default for Handshakes {
    fn default() -> Handshakes {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        // The other cores are left for connected clients.
        Handshakes(ConnectionClass::ALL.map(|_| ClassHandshakes::new(cores.div_ceil(2))))
    }
}

impl Handshakes {
    pub(super) fn occupancy(&self) -> Occupancy {
        Occupancy::fullest(self.0.iter().map(|class| {
            Occupancy::of(class.addresses().values().map(|address| address.begun.len()).sum(), HANDSHAKES_MAX)
        }))
    }
}

/// The handshakes of one class of connections, by address.
#[derive(Debug)]
struct ClassHandshakes {
    addresses: Mutex<HashMap<IpAddr, AddressHandshakes>>,
    permits: StepPermits,
    /// How many steps may run concurrently.
    at_once: usize,
    /// Notified when a handshake ends, for those that wait for a place.
    over: Notify,
}

/// The handshakes of one address.
#[derive(Debug)]
struct AddressHandshakes {
    /// Connections that have yet to complete a handshake.
    open: usize,
    /// Those of them that have begun, so that TLS holds memory for them, by connection id.
    begun: BTreeMap<u64, ActiveHandshake>,
    permits: Arc<StepPermits>,
}

/// A handshake that has begun. Dropping this cancels it.
#[derive(Debug)]
struct ActiveHandshake {
    since: Instant,
    _place: oneshot::Sender<()>,
}

/// Permits for the steps of handshakes, each of which may take milliseconds for its signature. Handshakes that have begun do not
/// queue behind new ones: otherwise none of a large crowd would be completed in time.
#[derive(Debug)]
struct StepPermits {
    first: Semaphore,
    later: Semaphore,
}

impl StepPermits {
    fn new(at_once: usize) -> StepPermits {
        StepPermits { first: Semaphore::new(at_once), later: Semaphore::new(at_once) }
    }

    async fn take(&self, is_first: bool) -> SemaphorePermit<'_> {
        let line = if is_first { &self.first } else { &self.later };
        line.acquire().await.expect("nobody closes it")
    }
}

impl ClassHandshakes {
    fn new(at_once: usize) -> ClassHandshakes {
        ClassHandshakes {
            addresses: Mutex::default(),
            permits: StepPermits::new(at_once),
            at_once,
            over: Notify::new(),
        }
    }

    fn addresses(&self) -> MutexGuard<'_, HashMap<IpAddr, AddressHandshakes>> {
        self.addresses.lock().expect("no panic under this lock")
    }

    fn enter(&self, address: IpAddr, id: u64) -> PendingHandshake<'_> {
        let mut addresses = self.addresses();
        // If there are many addresses, each has one permit, so that they take turns in the common queue. A single address may use
        // all: there may be many clients behind it.
        let share = (self.at_once / (addresses.len() + 1)).max(1);
        let new = || AddressHandshakes {
            open: 0,
            begun: BTreeMap::new(),
            permits: Arc::new(StepPermits::new(share)),
        };
        let own = addresses.entry(address).or_insert_with(new);
        own.open += 1;
        PendingHandshake { all: self, address, id, permits: own.permits.clone() }
    }
}

/// A connection that has yet to complete a handshake.
struct PendingHandshake<'a> {
    all: &'a ClassHandshakes,
    address: IpAddr,
    id: u64,
    permits: Arc<StepPermits>,
}

impl PendingHandshake<'_> {
    /// Waits for a place among the handshakes that have begun. The receiver ends when the place is given to another one.
    async fn begin(&self) -> oneshot::Receiver<()> {
        loop {
            let wait = match self.try_begin(Instant::now()) {
                Ok(given_up) => return given_up,
                Err(wait) => wait,
            };
            // In both cases, there may be a place now.
            timeout(wait, self.all.over.notified()).await.ok();
        }
    }

    /// Takes a place for this handshake, for which TLS holds memory from now on. If there are too many, the address with most of
    /// them loses its oldest: a well-behaved client is done in a moment, and one that takes long blocks others.
    ///
    /// # Errors
    /// How long that oldest one keeps its place. Without this time, many that come together would displace each other, and none
    /// would be completed.
    fn try_begin(&self, now: Instant) -> Result<oneshot::Receiver<()>, Duration> {
        let mut addresses = self.all.addresses();
        let begun: usize = addresses.values().map(|address| address.begun.len()).sum();
        if begun >= HANDSHAKES_MAX {
            let oldest = |address: &AddressHandshakes| address.begun.keys().next().map(|id| Reverse(*id));
            let most = addresses.values_mut().max_by_key(|address| (address.begun.len(), oldest(address)));
            let oldest = most.and_then(|most| most.begun.first_entry()).expect("there are some");
            let had = now.saturating_duration_since(oldest.get().since);
            if had < HANDSHAKE_PLACE_MIN {
                return Err(HANDSHAKE_PLACE_MIN - had);
            }
            oldest.remove();
        }
        let (place, given_up) = oneshot::channel();
        let own = addresses.get_mut(&self.address).expect("it is there while it has open ones");
        own.begun.insert(self.id, ActiveHandshake { since: now, _place: place });
        Ok(given_up)
    }

    /// Runs the handshake step by step, each with a permit. `None` if it was cancelled.
    async fn run<F: Future + Unpin>(&self, mut handshake: F) -> Option<F::Output> {
        let mut permits = [self.permits.take(true).await, self.all.permits.take(true).await];
        let mut given_up = self.begin().await;
        loop {
            let step = poll_fn(|context| Poll::Ready(Pin::new(&mut handshake).poll(context))).await;
            drop(permits);
            if let Poll::Ready(done) = step {
                return Some(done);
            }
            // The step has registered this task's waker. Whatever wakes the task is a reason for the next step.
            let mut is_awake = false;
            let is_given_up = poll_fn(|context| match Pin::new(&mut given_up).poll(context) {
                Poll::Ready(_) => Poll::Ready(true),
                Poll::Pending if is_awake => Poll::Ready(false),
                Poll::Pending => {
                    is_awake = true;
                    Poll::Pending
                }
            });
            if is_given_up.await {
                return None;
            }
            permits = [self.permits.take(false).await, self.all.permits.take(false).await];
        }
    }
}

impl Drop for PendingHandshake<'_> {
    fn drop(&mut self) {
        let mut addresses = self.all.addresses();
        let own = addresses.get_mut(&self.address).expect("it is there while it has open ones");
        own.begun.remove(&self.id);
        own.open -= 1;
        if own.open == 0 {
            addresses.remove(&self.address);
        }
        self.all.over.notify_one();
    }
}

/// Why a TLS handshake failed.
#[derive(Debug)]
pub(super) enum HandshakeError {
    /// The client has disconnected without sending anything, as checks of a port do.
    Gone,
    /// The client has disconnected during the handshake. It may have exited, or have rejected the certificate without saying so.
    Abandoned(String),
    /// The server needs its place.
    Closed(Command),
    /// A reason for the log.
    Reason(String),
    /// Why the client's certificate is not accepted.
    Certificate(String),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> HandshakeError {
        let reason = explain_handshake(&error);
        if is_certificate_rejection(&error) {
            Self::Certificate(reason)
        } else if is_disconnection(&error) {
            Self::Abandoned(reason)
        } else {
            Self::Reason(reason)
        }
    }
}

/// Completes the TLS handshake with a client, and gets its identity from its certificate.
pub(super) async fn shake_hands(
    handshakes: &Handshakes,
    tls: &ServerTls,
    stream: TcpStream,
    registration: &Registration,
) -> Result<TlsConnection, HandshakeError> {
    let info = registration.info();
    let of_class = &handshakes.0[registration.control().class() as usize];
    let pending = of_class.enter(network(info.peer().ip()), info.id());
    registration.begin_handshake();
    // If `accept` is cancelled, this closes the connection, which has ended then.
    let done = tokio::select! {
        done = timeout(HANDSHAKE_MAX, accept(&pending, tls, stream, info)) => done,
        command = registration.closing() => Ok(Err(HandshakeError::Closed(command))),
    };
    registration.end_handshake();
    let slow = || HandshakeError::Reason(format!("the TLS handshake took longer than {HANDSHAKE_MAX:?}"));
    done.unwrap_or_else(|_| Err(slow()))
}

async fn accept(
    pending: &PendingHandshake<'_>,
    tls: &ServerTls,
    stream: TcpStream,
    info: &Arc<ConnectionInfo>,
) -> Result<TlsConnection, HandshakeError> {
    let mut first = [0];
    match stream.peek(&mut first).await {
        Ok(1..) if first[0] == TLS_HANDSHAKE => {}
        Ok(1..) => return Err(HandshakeError::Reason(guess_protocol(first[0]))),
        Ok(0) | Err(_) => return Err(HandshakeError::Gone),
    }
    // The trust store may have been replaced when the handshake is complete.
    let material = tls.current().await;
    let stream = LimitedStream::new(stream, info.clone(), material.asks_clients);
    // Boxed, so that clients that send nothing cost little.
    let accepting = Box::pin(TlsAcceptor::from(material.config.clone()).accept(stream).into_fallible());
    let Some(accepted) = Box::pin(with_rejected_subject(info, pending.run(accepting))).await else {
        return Err(HandshakeError::Reason(format!("more than {HANDSHAKES_MAX} handshakes are in progress")));
    };
    let mut stream = match accepted {
        Ok(stream) => stream,
        Err((error, stream)) => {
            linger(stream).await;
            return Err(error.into());
        }
    };
    let (client, session) = stream.get_mut();
    client.end_handshake();
    session.set_buffer_limit(Some(TLS_UNREAD_BYTES_MAX));
    if let Some([certificate, ..]) = stream.get_ref().1.peer_certificates() {
        tls.identify(&material, certificate, info)?;
    }
    Ok(stream)
}

/// Guesses the protocol of a client that does not begin like TLS.
fn guess_protocol(first: u8) -> String {
    match first {
        // The first byte of a request's length, which is below 16 MiB.
        0 => "the client uses Kafka's protocol without TLS; set its security.protocol to SSL or SASL_SSL",
        b'A'..=b'Z' => "the client uses HTTP or another text protocol, but this listener expects TLS",
        _ => "the client does not use TLS",
    }
    .to_owned()
}

/// Lets the client read why it was refused: if a socket is closed with unread bytes, what was sent last is lost.
async fn linger(mut stream: LimitedStream<TcpStream>) {
    let lingering = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(ALERT_LINGER_BYTES_MAX), &mut tokio::io::sink()).await
    };
    // The connection ends in any case.
    drop(timeout(ALERT_LINGER_MAX, lingering).await);
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    fn from(handshakes: &ClassHandshakes, host: u8, id: u64) -> PendingHandshake<'_> {
        handshakes.enter([10, 0, 0, host].into(), id)
    }

    #[test]
    fn too_many_handshakes_cost_the_address_with_most_its_oldest() {
        let (handshakes, start) = (ClassHandshakes::new(1), Instant::now());
        let later = start + HANDSHAKE_PLACE_MIN;
        let begin = |host, id, now| {
            let pending = from(&handshakes, host, id);
            let given_up = pending.try_begin(now)?;
            Ok::<_, Duration>((pending, given_up))
        };
        let mut modest = begin(1, 0, start).unwrap();
        let mut greedy: Vec<_> = (1..HANDSHAKES_MAX as u64).map(|id| begin(2, id, start).unwrap()).collect();
        drop(greedy.remove(0));
        let _new = begin(3, 10_000, start).unwrap();
        assert!(greedy[0].1.try_recv() == Err(TryRecvError::Empty), "there was room");
        assert_eq!(begin(1, 10_001, start).err(), Some(HANDSHAKE_PLACE_MIN), "it has just begun");
        assert!(greedy[0].1.try_recv() == Err(TryRecvError::Empty));
        let _newer = begin(1, 10_002, later).unwrap();
        assert!(greedy[0].1.try_recv() == Err(TryRecvError::Closed), "one too many");
        assert!(greedy[1].1.try_recv() == Err(TryRecvError::Empty));
        assert!(modest.1.try_recv() == Err(TryRecvError::Empty), "older, but of another address");
    }

    #[tokio::test]
    async fn a_crowd_waits_for_those_before_it() {
        let handshakes = ClassHandshakes::new(1);
        // They keep their places for the duration of the test.
        let since = Instant::now() + Duration::from_secs(600);
        let begin = |id| {
            let pending = from(&handshakes, 1, id);
            let given_up = pending.try_begin(since).unwrap();
            (pending, given_up)
        };
        let mut begun: Vec<_> = (0..HANDSHAKES_MAX as u64).map(begin).collect();
        let last = begun.pop();
        let come = async {
            let coming = from(&handshakes, 1, 10_000);
            coming.run(std::future::ready(7)).await
        };
        let both = async { tokio::join!(biased; come, async { drop(last) }) };
        let (done, ()) = timeout(Duration::from_secs(10), both).await.expect("there is a place");
        assert_eq!(done, Some(7));
        assert!(begun.iter_mut().all(|(_, given_up)| given_up.try_recv() == Err(TryRecvError::Empty)));
    }

    #[test]
    fn who_is_alone_has_all_turns() {
        let handshakes = ClassHandshakes::new(4);
        let shares = [1, 2, 3].map(|host| from(&handshakes, host, host.into()));
        assert_eq!(shares.map(|pending| pending.permits.first.available_permits()), [4, 2, 1]);
    }

    #[tokio::test]
    async fn addresses_take_turns() {
        let handshakes = ClassHandshakes::new(1);
        let done = Mutex::new(Vec::new());
        let shake = async |host: u8, id: u64| {
            let note = std::future::ready(id);
            let id = from(&handshakes, host, id).run(note).await.expect("there are few");
            done.lock().unwrap().push(id);
        };
        let held = handshakes.permits.take(true).await;
        tokio::join!(shake(1, 1), shake(1, 2), shake(1, 3), shake(2, 4), async { drop(held) });
        assert_eq!(*done.lock().unwrap(), [1, 4, 2, 3]);
        assert!(handshakes.addresses().is_empty());
    }

    #[tokio::test]
    async fn a_step_may_take_all_that_a_task_may_do_at_once() {
        let handshakes = ClassHandshakes::new(1);
        let much = Box::pin(async {
            for _ in 0..1000 {
                tokio::task::coop::consume_budget().await;
            }
        });
        let done = timeout(Duration::from_secs(10), from(&handshakes, 1, 1).run(much)).await;
        assert_eq!(done.expect("it is woken for the rest"), Some(()));
    }

    #[tokio::test]
    async fn who_has_begun_does_not_wait_for_those_who_come() {
        let handshakes = ClassHandshakes::new(1);
        let (begun, coming) = (from(&handshakes, 1, 1), from(&handshakes, 1, 2));
        let (finish, finished) = oneshot::channel();
        let come = async {
            let permits = [coming.permits.take(true).await, handshakes.permits.take(true).await];
            finish.send(7).unwrap();
            permits
        };
        let both = async { tokio::join!(biased; begun.run(finished), come) };
        let (done, _turns) = timeout(Duration::from_secs(10), both).await.expect("it is not held up");
        assert_eq!(done, Some(Ok(7)));
    }
}
