//! The client: cached metadata, connections to brokers, and what producers, consumers and administration share.

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use ottla_protocol::phrases::LOGIN_REQUIRED;
use ottla_protocol::sasl::SaslLogin;
use ottla_protocol::settings::typed;
use ottla_protocol::wire::{Message, Str};
use ottla_transport::client::ClientError;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::admin::Admin;
use crate::connection::{Connection, ConnectionOptions, ExpectedBroker, required_mechanisms};
use crate::consumer::ConsumerOptions;
use crate::contact;
use crate::error::{Error, code_of};
use crate::health::Health;
use crate::message::{AnyRequest, AnyResponse};
use crate::metadata::{ClusterMetadata, Topic};
use crate::oauth::{OAuthLogin, Tokens};
use crate::producer::ProducerOptions;
use crate::retry::{Retries, TIMEOUT_MAX};
use crate::tls::Tls;

const METADATA_VERSIONS: (i16, i16) = (1, 12);
/// How long to wait for a broker to accept a connection, or to answer a request that never waits in the broker, before
/// another one is tried. For requests this is only the first limit: see [`Client::exchange_impatiently`].
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Connection options of a [`Client`]; created by [`Client::options`].
#[derive(Clone, Debug)]
#[must_use]
pub struct ClientOptions {
    bootstrap: Vec<String>,
    /// Takes the place of every broker's address, in a [`Probe`](crate::Probe).
    pub(crate) only_address: Option<String>,
    /// Connections to these addresses fail immediately; see [`Client::avoiding`].
    avoided: Vec<String>,
    pub(crate) connection: ConnectionOptions,
    pub(crate) tls: Option<Tls>,
    call_max: Duration,
    close_max: Duration,
    unknown_topic_max: Duration,
    metadata_age_max: Duration,
    pub(crate) rack: Option<Str>,
    /// The most memory that the records of a fetched batch may take.
    pub(crate) batch_bytes_max: usize,
}

impl ClientOptions {
    /// Replaces the bootstrap addresses: `host:port`, separated by commas or blanks. As with Java's client, `PROTOCOL://` before
    /// an address is ignored: it does not turn on TLS or a login.
    pub fn bootstrap(mut self, addresses: &str) -> Self {
        let parts = addresses.split(',').flat_map(str::split_whitespace);
        self.bootstrap = parts.map(|part| typed::without_protocol(part).to_owned()).collect();
        self
    }

    /// The client id that is sent with each request; `ottla` by default.
    pub fn client_id(mut self, id: impl Into<String>) -> Self {
        self.connection.client_id = id.into();
        self
    }

    /// The rack or availability zone that this program runs in (`client.rack`): the default of
    /// [`ConsumerOptions::rack`] for all consumers of the client. Empty, as by default, means none.
    pub fn rack(mut self, rack: &str) -> Self {
        self.rack = (!rack.is_empty()).then(|| rack.into());
        self
    }

    /// Time limit for opening a connection, TLS handshake and login included; 10 s by default.
    pub fn connect_max(mut self, limit: Duration) -> Self {
        self.connection.connect_max = limit.min(TIMEOUT_MAX);
        self
    }

    /// Time limit for one request; 30 s by default. Where another broker could answer, the first attempt at a silent one
    /// ends after 5 s, and each further one waits twice as long, up to this limit. Pauses that a broker demands
    /// because of a quota do not count.
    pub fn request_max(mut self, limit: Duration) -> Self {
        self.connection.request_max = limit.min(TIMEOUT_MAX);
        self
    }

    /// Time limit for a call with all its retries; 60 s by default.
    pub fn call_max(mut self, limit: Duration) -> Self {
        self.call_max = limit.min(TIMEOUT_MAX);
        self
    }

    /// How long a group member or a transactional producer waits for brokers when it is closed: to commit or abort, and to
    /// leave its group; 5 s by default.
    pub fn close_max(mut self, limit: Duration) -> Self {
        self.close_max = limit.min(TIMEOUT_MAX);
        self
    }

    /// How long to keep looking for a topic that does not exist, since brokers learn of new topics at different times;
    /// 5 s by default.
    pub fn unknown_topic_max(mut self, limit: Duration) -> Self {
        self.unknown_topic_max = limit.min(TIMEOUT_MAX);
        self
    }

    /// Age at which cached metadata is requested again; 5 minutes by default.
    pub fn metadata_age_max(mut self, limit: Duration) -> Self {
        self.metadata_age_max = limit.min(TIMEOUT_MAX);
        self
    }

    /// Credentials for listeners that require a login (SASL); none by default.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), ottla_client_sdk::Error> {
    /// use ottla_client_sdk::{Client, SaslLogin, ScramMechanism};
    ///
    /// let login = SaslLogin::scram(ScramMechanism::Sha512, "alice", "secret");
    /// let client = Client::options("db1:9094").login(login).connect().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn login(mut self, login: SaslLogin) -> Self {
        (self.connection.login, self.connection.tokens) = (Some(login), None);
        self
    }

    /// Logs in with tokens of an identity provider (OAUTHBEARER), instead of an earlier [`ClientOptions::login`].
    pub fn oauth(mut self, login: OAuthLogin) -> Self {
        (self.connection.login, self.connection.tokens) = (None, Some(Arc::new(Tokens::new(login))));
        self
    }

    /// Encrypts connections, for listeners that require TLS; connections are unencrypted by default.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Connects to the first address that answers.
    ///
    /// # Errors
    /// [`Error::TimedOut`] when no address answers within [`ClientOptions::call_max`]; [`Error::Bootstrap`] when all of
    /// them fail for reasons that a retry cannot fix; [`Error::Login`] when the login fails or is missing;
    /// [`Error::Token`] when an [`OAuthLogin`] gets no token;
    /// [`Error::Options`] for an empty list, an address without a port, and for files of [`Tls`] that cannot be used.
    pub async fn connect(mut self) -> Result<Client, Error> {
        self.addresses()?;
        self.connection.tls = self.tls.as_ref().map(Tls::ready).transpose()?;
        let client = self.unconnected();
        client.refresh(&[], false, client.shared.options.call_max).await?;
        Ok(client)
    }

    /// The bootstrap addresses.
    ///
    /// # Errors
    /// [`Error::Options`] for an empty list, and for an address without a port.
    pub fn addresses(&self) -> Result<&[String], Error> {
        if self.bootstrap.is_empty() {
            return Err(Error::Options("the bootstrap list is empty: give host:port".to_owned()));
        }
        if let Some(address) = self.bootstrap.iter().find(|address| !is_address(address)) {
            return Err(Error::Options(format!("{address:?} is not an address: give host:port")));
        }
        Ok(&self.bootstrap)
    }
}

fn is_address(text: &str) -> bool {
    text.rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok())
}

impl ClientOptions {
    /// A client that has not connected yet.
    pub(crate) fn unconnected(mut self) -> Client {
        self.connection.contact = Arc::default();
        let shared = Shared {
            options: self,
            runtime: Handle::try_current().ok(),
            monitor: OnceLock::new(),
            cluster: Mutex::new(Arc::new(ClusterMetadata::default())),
            expected: Mutex::new(None),
            metadata_requests: AtomicU64::new(0),
            refreshing: tokio::sync::Mutex::new(()),
            connections: Mutex::new(HashMap::new()),
            coordinators: Mutex::new(HashMap::new()),
            failures: Mutex::new(HashMap::new()),
            preferred: Mutex::new(None),
            patience: Mutex::new(HashMap::new()),
            lacks_cluster_describe: AtomicBool::new(false),
        };
        Client { shared: Arc::new(shared) }
    }
}

/// A client of one cluster. Clones are cheap, and share connections and cached metadata.
///
/// ```no_run
/// # async fn example() -> Result<(), ottla_client_sdk::Error> {
/// use ottla_client_sdk::{Client, Record};
///
/// let client = Client::connect("127.0.0.1:9092").await?;
/// let producer = client.producer().start().await?;
/// let receipt = producer.send(Record::to("greetings").key("en").value("hello")).await?.await?;
/// println!("{}-{} at {:?}", receipt.topic, receipt.partition, receipt.offset);
/// producer.close().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("bootstrap", &self.shared.options.bootstrap).finish_non_exhaustive()
    }
}

/// Where [`Client::call`] sends a request, and how long it waits for the answer.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Route<'a> {
    /// To this broker, which gets all of `request_max`.
    Broker(i32),
    /// To this broker, for requests that never wait there. If there is no answer soon, another broker may be responsible by now.
    Promptly(i32),
    /// To any broker, with the time limit of `Promptly`.
    Any,
    /// Over this connection. If `is_impatient`, the time limit is that of [`Client::exchange_impatiently`].
    Over { connection: &'a Arc<Connection>, is_impatient: bool },
}

type ConnectionSlot = Arc<tokio::sync::Mutex<Option<Arc<Connection>>>>;

/// The cluster to which the brokers at advertised addresses have to belong.
#[derive(Clone)]
struct ExpectedCluster {
    id: String,
    /// When a bootstrap address was first found to lead to another cluster, after the last response with metadata.
    replaced_at: Option<Instant>,
}

struct Shared {
    options: ClientOptions,
    /// Where the monitor runs, since any thread may ask for the client's health.
    runtime: Option<Handle>,
    /// Aborts the task of [`contact::monitor`] when it is dropped.
    monitor: OnceLock<JoinSet<()>>,
    /// See [`internals::avoid_cluster_denials`](crate::internals::avoid_cluster_denials).
    lacks_cluster_describe: AtomicBool,
    /// Cached metadata, replaced as a whole.
    cluster: Mutex<Arc<ClusterMetadata>>,
    /// `None` unless the broker that last sent metadata supports KIP-1242, so that the check never costs a round trip.
    expected: Mutex<Option<ExpectedCluster>>,
    /// How many metadata requests have been sent. Requests are numbered, which tells whether an answer may be too old.
    metadata_requests: AtomicU64,
    /// Held during a metadata request, so that concurrent cache misses cause only one.
    refreshing: tokio::sync::Mutex<()>,
    /// Shared connections by address, for requests that never wait in the broker. Locked only to find the slot.
    connections: Mutex<HashMap<String, ConnectionSlot>>,
    /// The coordinator's broker id for each key type and key; removed when a request to it fails.
    coordinators: Mutex<HashMap<(i8, Str), i32>>,
    /// When connecting to an address last failed, unless a later attempt succeeded. Such addresses are tried last.
    failures: Mutex<HashMap<String, Instant>>,
    /// The address that is tried first; see [`prefer_current_broker`](crate::internals::prefer_current_broker).
    preferred: Mutex<Option<String>>,
    /// Time limits above `SILENCE_MAX`, by address and name of the request, while a broker is slow to answer it.
    patience: Mutex<HashMap<(String, &'static str), Duration>>,
}

impl Client {
    /// Options for a client with these bootstrap addresses: `host:port`, separated by commas.
    pub fn options(bootstrap: &str) -> ClientOptions {
        let options = ClientOptions {
            bootstrap: Vec::new(),
            only_address: None,
            avoided: Vec::new(),
            connection: ConnectionOptions {
                client_id: "ottla".to_owned(),
                connect_max: Duration::from_secs(10),
                request_max: Duration::from_secs(30),
                login: None,
                tokens: None,
                tls: None,
                any_throttle: Arc::default(),
                contact: Arc::default(),
            },
            tls: None,
            call_max: Duration::from_secs(60),
            close_max: Duration::from_secs(5),
            unknown_topic_max: Duration::from_secs(5),
            metadata_age_max: Duration::from_secs(300),
            rack: None,
            batch_bytes_max: usize::MAX,
        };
        options.bootstrap(bootstrap)
    }

    /// Connects with default options.
    ///
    /// # Errors
    /// The same as for [`ClientOptions::connect`].
    pub async fn connect(bootstrap: &str) -> Result<Client, Error> {
        Client::options(bootstrap).connect().await
    }

    /// Options of a new producer.
    pub fn producer(&self) -> ProducerOptions {
        ProducerOptions::new(self.clone())
    }

    /// Options of a new consumer.
    pub fn consumer(&self) -> ConsumerOptions {
        ConsumerOptions::new(self.clone())
    }

    /// Administration: topics, configuration, groups, users, access control and the cluster.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(self.clone())
    }

    /// Whether any broker responds. Consumers and producers have a `health` of their own, which includes this one.
    ///
    /// From the first call on, the client sends a small request whenever it has heard nothing for a second. The first call on an
    /// idle client may therefore miss that brokers have just failed.
    #[must_use]
    pub fn health(&self) -> Health {
        self.start_monitor();
        self.shared.options.connection.contact.watch(|| self.connected_address().is_some())
    }

    /// Whether the monitor has found that no broker responds.
    pub(crate) fn has_outage(&self) -> bool {
        self.shared.options.connection.contact.has_outage()
    }

    /// Makes the client notice and log when no broker responds.
    pub(crate) fn start_monitor(&self) {
        let Some(runtime) = &self.shared.runtime else { return };
        self.shared.monitor.get_or_init(|| {
            let client = Arc::downgrade(&self.shared);
            let addresses = move || {
                client.upgrade().map(|shared| Client { shared }.known_addresses()).unwrap_or_default()
            };
            let mut task = JoinSet::new();
            task.spawn_on(contact::monitor(self.shared.options.connection.clone(), addresses), runtime);
            task
        });
    }

    /// The metadata of a topic, from the cache or from the cluster.
    ///
    /// # Errors
    /// [`Error::Topic`] when the topic does not exist; errors that keep brokers from answering.
    pub async fn topic(&self, name: &str) -> Result<Arc<Topic>, Error> {
        self.find_topic(name, false).await
    }

    pub(crate) async fn find_topic(&self, name: &str, create: bool) -> Result<Arc<Topic>, Error> {
        if let Some(topic) = self.cluster().topic(name, self.shared.options.metadata_age_max) {
            return Ok(topic);
        }
        let limit = self.shared.options.unknown_topic_max;
        let mut retries = Retries::new(format!("looking up topic {name}"), limit);
        loop {
            let name = Str::from(name);
            self.refresh(std::slice::from_ref(&name), create, self.call_max()).await?;
            if let Some(topic) = self.cluster().topic(&name, Duration::MAX) {
                return Ok(topic);
            }
            let error = Error::topic(&name, ErrorCode::UnknownTopicOrPartition);
            if retries.pause(error.clone()).await.is_err() {
                return Err(error);
            }
        }
    }

    /// The current metadata of a topic, requested from the cluster because partitions may have been added.
    ///
    /// # Errors
    /// The same as for [`Client::topic`].
    pub(crate) async fn refresh_topic(&self, name: &str) -> Result<Arc<Topic>, Error> {
        self.refresh(&[Str::from(name)], false, self.call_max()).await?;
        self.topic(name).await
    }

    /// Requests the metadata of all these topics at once, unless the cache has all of it. Topics that do not exist are
    /// not an error.
    ///
    /// # Errors
    /// [`Error::Topic`] for a topic that this client is not allowed to see; errors that keep brokers from answering.
    pub(crate) async fn ensure_topics(&self, names: &[Str]) -> Result<(), Error> {
        let cluster = self.cluster();
        let age_max = self.shared.options.metadata_age_max;
        match names.iter().all(|name| cluster.topic(name, age_max).is_some()) {
            true => Ok(()),
            false => self.refresh(names, false, self.call_max()).await,
        }
    }

    /// A client of the same brokers with another id, and with connections of its own.
    pub(crate) fn renamed(&self, client_id: &str) -> Client {
        self.with_options(self.shared.options.clone().client_id(client_id))
    }

    /// A client of the same brokers that does not wait for those at these addresses, which are known to be down.
    pub(crate) fn avoiding(&self, addresses: Vec<String>) -> Client {
        self.with_options(ClientOptions { avoided: addresses, ..self.shared.options.clone() })
    }

    fn with_options(&self, options: ClientOptions) -> Client {
        let client = options.unconnected();
        *client.shared.cluster.lock().expect("no panic under this lock") = self.cluster();
        // The numbers of later requests have to exceed those in the cache.
        let requests = self.shared.metadata_requests.load(Ordering::Relaxed);
        client.shared.metadata_requests.store(requests, Ordering::Relaxed);
        *client.expected() = self.expected().clone();
        client.set_lacks_cluster_describe(self.shared.lacks_cluster_describe.load(Ordering::Relaxed));
        client
    }

    pub(crate) fn set_lacks_cluster_describe(&self, lacks: bool) {
        self.shared.lacks_cluster_describe.store(lacks, Ordering::Relaxed);
    }

    /// Returns the cluster's denial of the request `what` if that is known in advance.
    pub(crate) fn check_cluster_describe(&self, what: &str) -> Result<(), Error> {
        if !self.shared.lacks_cluster_describe.load(Ordering::Relaxed) {
            return Ok(());
        }
        let message = Some("this requires the Describe permission on the cluster".to_owned());
        Err(Error::Refused { what: what.to_owned(), code: ErrorCode::ClusterAuthorizationFailed, message })
    }

    /// A client that sends every request to one address, over this client's connection to it.
    pub(crate) fn pinned(&self, address: &str) -> Client {
        let mut options = self.shared.options.clone().bootstrap("");
        options.only_address = Some(address.to_owned());
        let (client, slot) = (options.unconnected(), self.connection_slot(address));
        client.shared.connections.lock().expect("no panic under this lock").insert(address.to_owned(), slot);
        *client.expected() = self.expected().clone();
        client
    }

    /// The address of an open shared connection.
    pub(crate) fn connected_address(&self) -> Option<String> {
        let connections = self.shared.connections.lock().expect("no panic under this lock");
        let is_open = |slot: &ConnectionSlot| {
            slot.try_lock().is_ok_and(|slot| slot.as_ref().is_some_and(|it| !it.needs_replacement()))
        };
        connections.iter().find(|(_, slot)| is_open(slot)).map(|(address, _)| address.clone())
    }

    fn connection_slot(&self, address: &str) -> ConnectionSlot {
        let mut connections = self.shared.connections.lock().expect("no panic under this lock");
        connections.entry(address.to_owned()).or_default().clone()
    }

    pub(crate) fn login_name(&self) -> Option<&str> {
        self.shared.options.connection.login.as_ref().map(|login| login.user.as_str())
    }

    pub(crate) fn batch_bytes_max(&self) -> usize {
        self.shared.options.batch_bytes_max
    }

    pub(crate) fn call_max(&self) -> Duration {
        self.shared.options.call_max
    }

    pub(crate) fn close_max(&self) -> Duration {
        self.shared.options.close_max
    }

    pub(crate) fn throttled_until(&self) -> Option<Instant> {
        self.shared.options.connection.any_throttle.end()
    }

    pub(crate) fn unknown_topic_max(&self) -> Duration {
        self.shared.options.unknown_topic_max
    }

    pub(crate) fn request_max(&self) -> Duration {
        self.shared.options.connection.request_max
    }

    pub(crate) fn metadata_age_max(&self) -> Duration {
        self.shared.options.metadata_age_max
    }

    pub(crate) fn rack(&self) -> Option<Str> {
        self.shared.options.rack.clone()
    }

    pub(crate) fn cluster(&self) -> Arc<ClusterMetadata> {
        self.shared.cluster.lock().expect("no panic under this lock").clone()
    }

    /// Requests the metadata of these topics, unless another task does so after this call has begun.
    ///
    /// # Errors
    /// When no broker answers within `limit`, or when a topic has an error that a retry cannot fix.
    pub(crate) fn refresh<'a>(
        &'a self,
        names: &'a [Str],
        create: bool,
        limit: Duration,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            // A request that was sent before this call may miss the change that the caller is looking for.
            let seen = self.shared.metadata_requests.load(Ordering::Relaxed);
            let retries = Retries::new("asking for metadata", limit);
            let _asking = retries.attempt(async { Ok(self.shared.refreshing.lock().await) }).await?;
            if self.cluster().is_newer_than(names, seen) {
                return Ok(());
            }
            let topics = names.iter().map(|name| MetadataRequestTopic {
                name: Some(name.clone()),
                ..MetadataRequestTopic::default()
            });
            let request = MetadataRequest {
                topics: Some(topics.collect()),
                allow_auto_topic_creation: create,
                ..MetadataRequest::default()
            };
            let response = self.request_metadata(request, retries).await?;
            for topic in &response.topics {
                let code = code_of(topic.error_code);
                if code != ErrorCode::None && !code.is_retriable() {
                    return Err(Error::topic(topic.name.as_deref().unwrap_or_default(), code));
                }
            }
            Ok(())
        })
    }

    /// Merges the answer to the request of this number into the cache.
    pub(crate) fn update_metadata(&self, response: &MetadataResponse, request_number: u64) {
        let mut cluster = self.shared.cluster.lock().expect("no panic under this lock");
        *cluster = Arc::new(cluster.merged_with(response, request_number));
    }

    pub(crate) fn forget_topic(&self, name: &str) {
        let mut cluster = self.shared.cluster.lock().expect("no panic under this lock");
        Arc::make_mut(&mut cluster).topics.remove(name);
    }

    /// Updates the address of a broker, as reported by another broker.
    pub(crate) fn update_address(&self, id: i32, host: &str, port: i32) {
        let mut cluster = self.shared.cluster.lock().expect("no panic under this lock");
        let mut broker = cluster.brokers.get(&id).cloned().unwrap_or_default();
        if broker.host != host || broker.port != port {
            (broker.id, broker.host, broker.port) = (id, host.to_owned(), port);
            Arc::make_mut(&mut cluster).brokers.insert(id, broker);
        }
    }

    /// Updates the leader of a partition; see [`ClusterMetadata::set_leader`]. Also false when the leader's address is
    /// unknown.
    pub(crate) fn update_leader(&self, topic: &str, partition: i32, leader: i32, leader_epoch: i32) -> bool {
        let mut cluster = self.shared.cluster.lock().expect("no panic under this lock");
        cluster.brokers.contains_key(&leader)
            && Arc::make_mut(&mut cluster).set_leader(topic, partition, leader, leader_epoch)
    }

    /// Sends the request to one broker after the other until one answers, and merges the answer into the cache.
    pub(crate) fn request_metadata(
        &self,
        mut request: MetadataRequest,
        mut retries: Retries,
    ) -> BoxFuture<'_, Result<MetadataResponse, Error>> {
        Box::pin(async move {
            loop {
                let answer = retries.attempt(async {
                    let connection = self.any_connection().await?;
                    let version = connection.version::<MetadataRequest>(METADATA_VERSIONS)?;
                    // Versions before 4 cannot turn off topic creation.
                    request.allow_auto_topic_creation |= version < 4;
                    let request_number = self.shared.metadata_requests.fetch_add(1, Ordering::Relaxed) + 1;
                    let route =
                        Route::Over { connection: &connection, is_impatient: self.has_several_brokers() };
                    let answer = self.call(route, &request, METADATA_VERSIONS).await;
                    match &answer {
                        Ok(response) => {
                            self.update_metadata(response, request_number);
                            let id = response.cluster_id.as_ref().filter(|_| connection.checks_identity());
                            *self.expected() =
                                id.map(|id| ExpectedCluster { id: id.to_string(), replaced_at: None });
                        }
                        Err(error) => self.check_login(&connection, error).await?,
                    }
                    answer
                });
                match answer.await {
                    Ok(response) => return Ok(response),
                    Err(error) => retries.pause(error).await?,
                }
            }
        })
    }

    /// Listeners that require a login close the connection on any other request. This finds out whether that has
    /// happened.
    ///
    /// # Errors
    /// [`Error::Login`] when the connection was closed because the client had not logged in.
    async fn check_login(&self, connection: &Connection, error: &Error) -> Result<(), Error> {
        let options = &self.shared.options.connection;
        if options.has_login() || !error.is_closed() {
            return Ok(());
        }
        let broker = connection.address().clone();
        let mechanisms = required_mechanisms(&broker, options).await;
        if mechanisms.is_empty() {
            return Ok(());
        }
        let reason = format!("{LOGIN_REQUIRED}{}", mechanisms.join(" or "));
        Err(Error::Login { broker, user: None, reason })
    }

    /// A connection to any broker: a known one, or else a bootstrap address. Addresses that failed are tried last.
    ///
    /// # Errors
    /// `Bootstrap` when no address can be reached; `Login` when a broker rejects the login; `Token`.
    pub(crate) fn any_connection(&self) -> BoxFuture<'_, Result<Arc<Connection>, Error>> {
        Box::pin(async move {
            let mut addresses = self.known_addresses();
            {
                let failures = self.failures();
                addresses.sort_by_key(|address| failures.get(address).copied());
            }
            let mut last: Option<Error> = None;
            for (index, address) in addresses.iter().enumerate() {
                // The last address gets the full time limit, since there is no other one to try.
                let is_last = index + 1 == addresses.len();
                let limit = if is_last { Duration::MAX } else { SILENCE_MAX };
                let opened = timeout(limit, self.connection_to(address)).await;
                let opened = opened.unwrap_or_else(|_elapsed| {
                    self.failures().insert(address.clone(), Instant::now());
                    let source = ClientError::Timeout(limit);
                    Err(Error::Connection { broker: address.as_str().into(), source })
                });
                match opened {
                    Ok(connection) => return Ok(connection),
                    Err(error @ (Error::Login { .. } | Error::Token { .. })) => return Err(error),
                    // A retriable error takes precedence: that address may answer later, whatever is wrong with the others.
                    Err(error) if error.is_retriable() => last = Some(error),
                    Err(error) => last = last.filter(Error::is_retriable).or(Some(error)),
                }
            }
            let last = Box::new(last.unwrap_or(Error::Closed("client")));
            Err(Error::Bootstrap { addresses: addresses.join(", "), last })
        })
    }

    /// The preferred address, those of the brokers, and the bootstrap addresses, in this order.
    pub(crate) fn known_addresses(&self) -> Vec<String> {
        let mut addresses = self.broker_addresses();
        for address in &self.shared.options.bootstrap {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        let preferred = self.preferred_address();
        addresses.sort_by_key(|address| Some(address) != preferred.as_ref());
        addresses
    }

    pub(crate) fn preferred_address(&self) -> Option<String> {
        self.shared.preferred.lock().expect("no panic under this lock").clone()
    }

    pub(crate) fn prefer_address(&self, address: String) {
        *self.shared.preferred.lock().expect("no panic under this lock") = Some(address);
    }

    fn broker_addresses(&self) -> Vec<String> {
        match &self.shared.options.only_address {
            Some(address) => vec![address.clone()],
            None => self.cluster().brokers.values().map(crate::metadata::Broker::address).collect(),
        }
    }

    fn expected(&self) -> MutexGuard<'_, Option<ExpectedCluster>> {
        self.shared.expected.lock().expect("no panic under this lock")
    }

    /// The broker that has to answer at an address, if any. The cluster behind a bootstrap address may be replaced, as in a failover to
    /// a standby. The client follows that address only after all other brokers that it knows have failed as well.
    fn expected_at(&self, address: &str) -> Option<ExpectedBroker> {
        let ExpectedCluster { id: cluster_id, replaced_at } = self.expected().clone()?;
        let node_id = self.cluster().brokers.values().find(|broker| broker.address() == address)?.id;
        let is_replaced = replaced_at.is_some_and(|since| {
            let (known, failures) = (self.broker_addresses(), self.failures());
            known.iter().all(|other| other == address || failures.get(other).is_some_and(|at| *at >= since))
        });
        (!(is_replaced && self.is_bootstrap(address))).then_some(ExpectedBroker { cluster_id, node_id })
    }

    fn is_bootstrap(&self, address: &str) -> bool {
        self.shared.options.bootstrap.iter().any(|it| it == address)
    }

    async fn open(&self, address: &str) -> Result<Connection, Error> {
        let options = &self.shared.options;
        if options.avoided.iter().any(|it| it == address) {
            let source = Arc::new(std::io::Error::other("the broker is down or cut off"));
            let source = ClientError::Connect { address: address.to_owned(), source };
            return Err(Error::Connection { broker: address.into(), source });
        }
        let expected = self.expected_at(address);
        let opened = Connection::open(address, &options.connection, expected.as_ref()).await;
        if opened.as_ref().is_err_and(Error::is_other_cluster)
            && self.is_bootstrap(address)
            && let Some(expected) = self.expected().as_mut()
        {
            expected.replaced_at.get_or_insert_with(Instant::now);
        }
        opened
    }

    /// The last known coordinators, by key type and key.
    pub(crate) fn coordinators(&self) -> MutexGuard<'_, HashMap<(i8, Str), i32>> {
        self.shared.coordinators.lock().expect("no panic under this lock")
    }

    fn failures(&self) -> MutexGuard<'_, HashMap<String, Instant>> {
        self.shared.failures.lock().expect("no panic under this lock")
    }

    /// The shared connection to an address.
    pub(crate) async fn connection_to(&self, address: &str) -> Result<Arc<Connection>, Error> {
        let slot = self.connection_slot(address);
        let mut slot = slot.lock().await;
        if let Some(connection) = slot.as_ref().filter(|connection| !connection.needs_replacement()) {
            return Ok(connection.clone());
        }
        match self.open(address).await {
            Ok(connection) => {
                self.failures().remove(address);
                Ok(slot.insert(Arc::new(connection)).clone())
            }
            Err(error) => {
                self.failures().insert(address.to_owned(), Instant::now());
                Err(error)
            }
        }
    }

    /// The shared connection to a broker.
    pub(crate) async fn connection(&self, broker: i32) -> Result<Arc<Connection>, Error> {
        let address = self.address_of(broker)?;
        self.connection_to(&address).await
    }

    /// A connection for one caller alone, whose requests may wait in the broker.
    pub(crate) async fn dedicated_connection(&self, broker: i32) -> Result<Connection, Error> {
        let address = self.address_of(broker)?;
        self.open(&address).await
    }

    fn address_of(&self, broker: i32) -> Result<String, Error> {
        if let Some(address) = &self.shared.options.only_address {
            return Ok(address.clone());
        }
        let cluster = self.cluster();
        let known = cluster.brokers.get(&broker).map(crate::metadata::Broker::address);
        known.ok_or_else(|| Error::Refused {
            what: format!("broker {broker}"),
            code: ErrorCode::LeaderNotAvailable,
            message: None,
        })
    }

    /// Removes a shared connection that has failed.
    pub(crate) async fn discard(&self, failed: &Arc<Connection>) {
        self.failures().insert(failed.address().to_string(), Instant::now());
        let slot = {
            let connections = self.shared.connections.lock().expect("no panic under this lock");
            connections.get(failed.address().as_ref()).cloned()
        };
        if let Some(slot) = slot {
            let mut slot = slot.lock().await;
            if slot.as_ref().is_some_and(|current| Arc::ptr_eq(current, failed)) {
                *slot = None;
            }
        }
    }

    /// Sends a request once, over a shared connection, which is removed if it fails.
    pub(crate) async fn call<R: Message + Send>(
        &self,
        route: Route<'_>,
        request: &dyn AnyRequest,
        versions: (i16, i16),
    ) -> Result<R, Error> {
        let mut response = R::default();
        self.exchange(route, request, versions, &mut response).await?;
        Ok(response)
    }

    /// Like `call`, but writes the answer to `response`.
    pub(crate) fn exchange<'a>(
        &'a self,
        route: Route<'a>,
        request: &'a dyn AnyRequest,
        versions: (i16, i16),
        response: &'a mut dyn AnyResponse,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let (connection, is_impatient) = match route {
                Route::Broker(id) => (self.connection(id).await?, false),
                Route::Promptly(id) => (self.connection(id).await?, self.has_several_brokers()),
                Route::Any => (self.any_connection().await?, self.has_several_brokers()),
                Route::Over { connection, is_impatient } => (connection.clone(), is_impatient),
            };
            let version = connection.version_of(request, versions)?;
            match is_impatient {
                true => self.exchange_impatiently(&connection, request, version, response).await,
                false => {
                    self.exchange_within(&connection, request, version, self.request_max(), response).await
                }
            }
        })
    }

    /// Whether another broker may answer if one is silent. The only broker gets all of `request_max`.
    fn has_several_brokers(&self) -> bool {
        self.cluster().brokers.len() > 1 || self.shared.options.bootstrap.len() > 1
    }

    /// Gives a request up after `SILENCE_MAX`. The broker may only be slow, so each time the limit of the next such
    /// request doubles, up to `request_max`, until it answers promptly again.
    async fn exchange_impatiently(
        &self,
        connection: &Arc<Connection>,
        request: &dyn AnyRequest,
        version: i16,
        response: &mut dyn AnyResponse,
    ) -> Result<(), Error> {
        let patience = || self.shared.patience.lock().expect("no panic under this lock");
        let key = (connection.address().to_string(), request.name());
        let limit = patience().get(&key).copied().unwrap_or(SILENCE_MAX);
        let began = Instant::now();
        let answer = self.exchange_within(connection, request, version, limit, response).await;
        if let Err(Error::Connection { source: ClientError::Timeout(_), .. }) = answer {
            patience().insert(key, (limit * 2).min(self.request_max()));
        } else if answer.is_ok() && began.elapsed() < SILENCE_MAX {
            patience().remove(&key);
        }
        answer
    }

    async fn exchange_within(
        &self,
        connection: &Arc<Connection>,
        request: &dyn AnyRequest,
        version: i16,
        limit: Duration,
        response: &mut dyn AnyResponse,
    ) -> Result<(), Error> {
        let answer = connection.exchange(request, version, limit.min(self.request_max()), response).await;
        if answer.as_ref().is_err_and(Error::is_connection) {
            self.discard(connection).await;
        }
        answer
    }
}
