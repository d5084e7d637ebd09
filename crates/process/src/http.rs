//! The HTTP listener for operators: `/healthz` (the process is alive), `/readyz` (it serves), `/in-sync` (another process may be stopped),
//! `/metrics`. Runs on the control runtime, so that it responds while disks hang.

mod mount;
mod scrapers;
mod scrapes;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::middleware::map_response;
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use ottla_transport::http_server::{HttpAcceptor, HttpLimits, HttpTls};
use ottla_transport::server::{self, Listener, ListenerOptions};
use ottla_transport::tls::{ServerTls, TlsError, TlsOptions};
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::io::ReaderStream;

use crate::config::HttpListener;
use crate::health::{Health, SERVER, SLOW_AFTER, STUCK_AFTER};
use crate::metrics::{Format, without_names};
use mount::Mounts;
pub use mount::on_own_thread;
use scrapers::ScraperCheck;
pub use scrapers::{Scraper, ScraperRefusal};
use scrapes::ScrapeResponses;

/// Clients that hold connections cannot keep a supervisor's probes out, since the oldest connection makes room for a new one.
const LIMITS: HttpLimits =
    HttpLimits { connections_max: 64, idle_max: Duration::from_secs(30), head_bytes_max: 400 << 10 };

/// How long a scrape waits for the previous one: less than Prometheus waits for a response.
const SCRAPE_WAIT_MAX: Duration = Duration::from_secs(5);

/// How often `/healthz` checks for a stalled disk while it waits for the workers.
const STALL_CHECK: Duration = Duration::from_millis(100);

/// The running listener.
#[derive(Debug)]
pub struct HttpServer {
    address: SocketAddr,
    scheme: &'static str,
    task: JoinHandle<()>,
    mounts: Arc<Mounts>,
    scrapers: Arc<ScraperCheck>,
}

/// Why the listener cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its address cannot be bound.
    #[error(
        "cannot listen on {address} for HTTP (ottla.http.listener): {error}; choose another address, or leave it empty to run without HTTP"
    )]
    Bind {
        /// The configured address.
        address: SocketAddr,
        /// The system's error.
        error: io::Error,
    },
    /// Its certificate cannot be used.
    #[error("cannot use TLS on ottla.http.listener: {0}")]
    Tls(TlsError),
}

/// What the listener serves.
#[derive(Clone)]
pub struct Content {
    /// The program's name.
    pub program: &'static str,
    /// State behind `/healthz` and `/readyz`.
    pub health: Arc<Health>,
    /// Set while the workers may be waiting for a disk. A restart would not help them.
    pub is_disk_stalled: Arc<AtomicBool>,
    /// Creates the text of `/metrics` in OpenMetrics format, on a thread that may block.
    pub metrics: Arc<dyn Fn() -> String + Send + Sync>,
    /// Whether series with names are only for the scrapers that [`HttpServer::check_scrapers`] admits.
    pub hides_names: bool,
}

impl std::fmt::Debug for Content {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Content").field("program", &self.program).finish_non_exhaustive()
    }
}

#[derive(Clone, Debug)]
struct Shared {
    content: Content,
    /// Allows only one scrape at a time, so that a source that hangs does not block more and more threads.
    scraping: Arc<Mutex<ScrapeResponses>>,
    scrapers: Arc<ScraperCheck>,
}

/// Starts the listener on the current runtime. Returns `None` if it is switched off, or if the default address is in use (with a warning).
///
/// # Errors
/// The configured address cannot be bound, or the certificate cannot be used.
pub fn start(listener: HttpListener, content: Content) -> Result<Option<HttpServer>, StartError> {
    let Some(address) = listener.address else {
        return Ok(None);
    };
    let tls = listener.tls.map(tls).transpose().map_err(StartError::Tls)?;
    let bound = match bind(address) {
        Ok(bound) => bound,
        Err(error) if listener.explicit => return Err(StartError::Bind { address, error }),
        Err(error) => {
            tracing::warn!(%address, %error, "no HTTP listener: the default address is in use; set ottla.http.listener to another address");
            return Ok(None);
        }
    };
    let address = bound.local_addr().map_err(|error| StartError::Bind { address, error })?;
    let scrapers = Arc::new(ScraperCheck::default());
    let shared = Shared { content, scraping: Arc::default(), scrapers: scrapers.clone() };
    let mounts = Arc::new(Mounts::default());
    let routes = routes(shared).fallback_service(any(mount::answer).with_state::<()>(mounts.clone()));
    let scheme = if tls.is_some() { "https" } else { "http" };
    let task = tokio::spawn(
        HttpAcceptor::new(bound, LIMITS).tls(tls.map(HttpTls::allow_local_plaintext)).serve(routes),
    );
    Ok(Some(HttpServer { address, scheme, task, mounts, scrapers }))
}

/// Reads the certificate of an HTTP listener.
///
/// # Errors
/// It cannot be used.
pub fn tls(options: TlsOptions) -> Result<HttpTls, TlsError> {
    Ok(HttpTls::new(ServerTls::new(options, None)?))
}

/// Binds a socket on the current runtime, as for Kafka's protocol: `[::]` accepts IPv4 as well, and only that on a system without IPv6.
///
/// # Errors
/// The address is in use, or the system refuses it.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    match Listener::bind(&ListenerOptions::new("HTTP", address)) {
        Ok(bound) => TcpListener::from_std(bound.into_socket().expect("a bound listener has a socket")),
        Err(server::BindError::InUse { .. }) => Err(rustix::io::Errno::ADDRINUSE.into()),
        Err(server::BindError::Io { source, .. }) => Err(source),
    }
}

impl HttpServer {
    /// The bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        self.scheme
    }

    /// From now on `routes` answer for `path` and everything below it, on a thread of their own. They see whole paths, and the peer as
    /// `ConnectInfo<SocketAddr>`. They replace earlier routes for the same path.
    pub fn mount(&self, path: &'static str, routes: Router) {
        self.mounts.add(path, routes);
    }

    /// From now on `check` decides about requests for `/metrics` with credentials, if the content [hides names](Content::hides_names).
    pub fn check_scrapers<F>(&self, check: impl Fn(Scraper) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<(), ScraperRefusal>> + Send + 'static,
    {
        self.scrapers.set(move |scraper| Box::pin(check(scraper)));
    }

    /// Closes the listener and its connections.
    pub async fn stop(self) {
        self.task.abort();
        if let Err(error) = self.task.await
            && error.is_panic()
        {
            tracing::error!("the HTTP listener panicked");
        }
    }
}

fn routes(shared: Shared) -> Router {
    Router::new()
        .route("/", get(index))
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/in-sync", get(in_sync))
        .layer(map_response(async |response: Response| ([(header::SERVER, SERVER)], response)))
        .route("/metrics", get(metrics))
        .with_state(shared)
}

async fn index(State(shared): State<Shared>) -> String {
    format!(
        "{} {}\n/healthz\n/readyz\n/in-sync\n/metrics\n",
        shared.content.program,
        env!("CARGO_PKG_VERSION")
    )
}

/// 200 as long as the process makes progress, with its state in the body; 503 if only a restart helps.
async fn healthz(State(shared): State<Shared>) -> (StatusCode, String) {
    let Content { health, is_disk_stalled, .. } = &shared.content;
    // A probe's timeout may be shorter than the wait for the workers, and the stall may be detected during that wait.
    let stalled = async {
        while !is_disk_stalled.load(Ordering::Relaxed) {
            tokio::time::sleep(STALL_CHECK).await;
        }
    };
    // Both branches are cancel-safe.
    tokio::select! {
        biased;
        () = stalled => (StatusCode::OK, format!("{}; waiting for a disk\n", health.state())),
        answer = unless_stuck(health, STUCK_AFTER, format!("{}\n", health.state())) => answer,
    }
}

/// 200 when requests are served, otherwise 503.
async fn readyz(State(shared): State<Shared>) -> (StatusCode, String) {
    let health = &shared.content.health;
    match health.state() {
        state if state.serves() => unless_stuck(health, SLOW_AFTER, format!("{state}\n")).await,
        state => (StatusCode::SERVICE_UNAVAILABLE, format!("{state}\n")),
    }
}

/// 200 if another process of the cluster may be stopped deliberately, as far as this one is concerned; otherwise 503.
async fn in_sync(State(shared): State<Shared>) -> (StatusCode, String) {
    let health = &shared.content.health;
    match health.out_of_sync() {
        None => unless_stuck(health, SLOW_AFTER, "in sync\n".to_owned()).await,
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
    }
}

/// 200 with `answer` if the workers for clients begin a new task within `limit`, otherwise 503.
async fn unless_stuck(health: &Health, limit: Duration, answer: String) -> (StatusCode, String) {
    match health.works_within(limit).await {
        true => (StatusCode::OK, answer),
        false => (StatusCode::SERVICE_UNAVAILABLE, "stuck: clients are not served\n".to_owned()),
    }
}

async fn metrics(State(shared): State<Shared>, request: Parts) -> Response {
    let shows_names = !shared.content.hides_names
        || match shared.scrapers.admits(&request).await {
            Ok(is_admitted) => is_admitted,
            Err(refusal) => return refusal.into_response(),
        };
    let accepted = request.headers.get_all(header::ACCEPT).iter();
    let format = Format::wanted(accepted.filter_map(|value| value.to_str().ok()));
    let Ok(mut texts) = timeout(SCRAPE_WAIT_MAX, shared.scraping.lock_owned()).await else {
        return (StatusCode::SERVICE_UNAVAILABLE, "another scrape is in progress\n").into_response();
    };
    // On a blocking thread: the sizes of logs may have to wait for a partition's lock.
    let told = tokio::task::spawn_blocking(move || {
        let all = (shared.content.metrics)();
        let text = format.write(if shows_names { all } else { without_names(&all) });
        (text.len().to_string(), texts.add(text))
    });
    match told.await {
        Ok((bytes, text)) => {
            let content_type = format.content_type().to_owned();
            let headers = [(header::CONTENT_TYPE, content_type), (header::CONTENT_LENGTH, bytes)];
            (headers, Body::from_stream(ReaderStream::new(text))).into_response()
        }
        Err(_) => (StatusCode::INTERNAL_SERVER_ERROR, "the metrics could not be gathered\n").into_response(),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;
    use crate::health;

    fn content(metrics: impl Fn() -> String + Send + Sync + 'static) -> Content {
        Content {
            program: "test",
            health: Arc::default(),
            is_disk_stalled: Arc::default(),
            metrics: Arc::new(metrics),
            hides_names: false,
        }
    }

    fn anywhere(explicit: bool) -> HttpListener {
        HttpListener { address: Some(([127, 0, 0, 1], 0).into()), explicit, tls: None }
    }

    async fn get(server: &HttpServer, path: &str) -> (String, String) {
        get_as(server, path, "*/*").await
    }

    async fn get_as(server: &HttpServer, path: &str, accept: &str) -> (String, String) {
        let mut stream = TcpStream::connect(server.address()).await.unwrap();
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: x\r\nAccept: {accept}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        (head.to_lowercase(), body.to_owned())
    }

    #[tokio::test]
    async fn ready_follows_the_state_and_healthy_does_not() {
        let content = content(String::new);
        let server = start(anywhere(true), content.clone()).unwrap().unwrap();
        let states = [
            (health::State::Starting, 503, "starting\n"),
            (health::State::Waiting("looking for others".to_owned()), 503, "starting: looking for others\n"),
            (health::State::Ready, 200, "ready\n"),
            (health::State::Degraded("/data is fenced".to_owned()), 200, "degraded: /data is fenced\n"),
            (health::State::Stopping, 503, "stopping\n"),
        ];
        for (state, status, text) in states {
            content.health.set(state);
            let (head, body) = get(&server, "/readyz").await;
            assert!(head.starts_with(&format!("http/1.1 {status}")), "{head}");
            assert_eq!(body, text);
            let (head, body) = get(&server, "/healthz").await;
            assert!(head.starts_with("http/1.1 200"), "{head}");
            assert_eq!(body, text);
        }
        server.stop().await;
    }

    #[tokio::test]
    async fn http_2_is_not_served() {
        let server = start(anywhere(true), content(String::new)).unwrap().unwrap();
        let mut stream = TcpStream::connect(server.address()).await.unwrap();
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        let first = timeout(Duration::from_secs(60), stream.read_u8()).await.unwrap();
        // A server of HTTP/2 begins with the length of its settings.
        assert_ne!(first.ok(), Some(0));
    }

    #[tokio::test]
    async fn mounted_routes_that_block_do_not_delay_probes() {
        let server = start(anywhere(true), content(String::new)).unwrap().unwrap();
        assert!(get(&server, "/more").await.0.starts_with("http/1.1 404"));
        let (release, held) = std::sync::mpsc::channel::<()>();
        let (held, entered) = (Arc::new(std::sync::Mutex::new(held)), Arc::new(tokio::sync::Notify::new()));
        let inside = entered.clone();
        let blocks = move |peer: axum::extract::ConnectInfo<SocketAddr>| async move {
            entered.notify_one();
            held.lock().unwrap().recv_timeout(Duration::from_secs(60)).unwrap();
            peer.ip().to_string()
        };
        server.mount("/other", Router::new().fallback(async || "other"));
        assert_eq!(get(&server, "/other").await.1, "other");
        server.mount("/more", Router::new().fallback(blocks));
        let probe = async {
            timeout(Duration::from_secs(60), inside.notified()).await.unwrap();
            assert!(get(&server, "/healthz").await.0.starts_with("http/1.1 200"));
            assert!(get(&server, "/moreover").await.0.starts_with("http/1.1 404"));
            release.send(()).unwrap();
        };
        let ((_, body), ()) = tokio::join!(get(&server, "/more/x"), probe);
        assert_eq!(body, "127.0.0.1");
        server.stop().await;
    }

    #[test]
    fn workers_that_are_stuck_are_neither_healthy_nor_ready() {
        let control = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let workers = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let content = content(String::new);
        content.health.set_workers(workers.handle().clone());
        content.health.set_started();
        let is_disk_stalled = content.is_disk_stalled.clone();
        control.block_on(async {
            let server = start(anywhere(true), content).unwrap().unwrap();
            assert!(get(&server, "/healthz").await.0.starts_with("http/1.1 200"));
            let (release, held) = std::sync::mpsc::channel::<()>();
            let stuck = workers.spawn(async move { held.recv() });
            // Simultaneously, since each of them waits for a while.
            let (lives, ready, in_sync) =
                tokio::join!(get(&server, "/healthz"), get(&server, "/readyz"), get(&server, "/in-sync"));
            for (head, body) in [lives, ready, in_sync] {
                assert!(head.starts_with("http/1.1 503") && body.starts_with("stuck"), "{head} {body}");
            }
            is_disk_stalled.store(true, Ordering::Relaxed);
            let (head, body) = get(&server, "/healthz").await;
            assert!(head.starts_with("http/1.1 200"), "a restart does not help workers that wait for a disk");
            assert_eq!(body, "ready; waiting for a disk\n");
            is_disk_stalled.store(false, Ordering::Relaxed);
            release.send(()).unwrap();
            stuck.await.unwrap().unwrap();
            assert!(get(&server, "/healthz").await.0.starts_with("http/1.1 200"));
        });
    }

    #[tokio::test]
    async fn a_scrape_that_hangs_does_not_gather_others() {
        let (release, held) = std::sync::mpsc::channel::<()>();
        let (entered, inside) = tokio::sync::oneshot::channel();
        let (held, entered) = (std::sync::Mutex::new(held), std::sync::Mutex::new(Some(entered)));
        let content = content(move || {
            if let Some(entered) = entered.lock().unwrap().take() {
                entered.send(()).unwrap();
                held.lock().unwrap().recv().unwrap();
            }
            "x 1\n# EOF\n".to_owned()
        });
        let server = Arc::new(start(anywhere(true), content).unwrap().unwrap());
        let first = tokio::spawn({
            let server = server.clone();
            async move { get(&server, "/metrics").await }
        });
        inside.await.unwrap();
        assert!(get(&server, "/metrics").await.0.starts_with("http/1.1 503"));
        assert!(get(&server, "/healthz").await.0.starts_with("http/1.1 200"));
        release.send(()).unwrap();
        let (head, body) = first.await.unwrap();
        assert!(head.starts_with("http/1.1 200"), "{head}");
        assert_eq!(body, "x 1\n");
        assert!(get(&server, "/metrics").await.0.starts_with("http/1.1 200"));
    }

    #[tokio::test]
    async fn metrics_come_in_the_format_that_is_asked_for() {
        let server = start(anywhere(true), content(|| "x 1\n# EOF\n".to_owned())).unwrap().unwrap();
        for (accept, content_type, text) in [
            ("*/*", "text/plain; version=0.0.4; charset=utf-8", "x 1\n"),
            (
                "application/openmetrics-text;version=1.0.0",
                "application/openmetrics-text; version=1.0.0; charset=utf-8",
                "x 1\n# EOF\n",
            ),
        ] {
            let (head, body) = get_as(&server, "/metrics", accept).await;
            assert!(head.contains(&format!("content-type: {content_type}\r\n")), "{head}");
            assert_eq!(body, text);
        }
        server.stop().await;
    }

    #[tokio::test]
    async fn a_scrape_that_panics_is_not_the_last() {
        let turns = std::sync::atomic::AtomicUsize::new(0);
        let content = content(move || {
            let turn = turns.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            assert!(turn > 0, "only the first scrape fails");
            "# EOF\n".to_owned()
        });
        let server = start(anywhere(true), content).unwrap().unwrap();
        assert!(get(&server, "/metrics").await.0.starts_with("http/1.1 500"));
        assert!(get(&server, "/metrics").await.0.starts_with("http/1.1 200"));
    }

    #[tokio::test]
    async fn all_interfaces_include_ipv6_and_peers_keep_their_ipv4_address() {
        use crate::config::{Reader, StaticSettings, http_listener};
        let has_ipv6 = TcpListener::bind("[::1]:0").await.is_ok();
        for all in ["0.0.0.0:0", ":0", "[::]:0"] {
            let settings = StaticSettings::gather(None, [], &[format!("ottla.http.listener={all}")]).unwrap();
            let listener = http_listener(&Reader::new(&settings).unwrap()).unwrap();
            let server = start(listener, content(String::new)).unwrap().unwrap();
            let peer = async |peer: axum::extract::ConnectInfo<SocketAddr>| peer.to_string();
            server.mount("/peer", Router::new().fallback(peer));
            for host in std::iter::once("127.0.0.1").chain(has_ipv6.then_some("::1")) {
                let mut client = TcpStream::connect((host, server.address().port())).await.unwrap();
                client.write_all(b"GET /peer HTTP/1.0\r\n\r\n").await.unwrap();
                let mut answer = String::new();
                client.read_to_string(&mut answer).await.unwrap();
                assert!(
                    answer.ends_with(&format!("\r\n{}", client.local_addr().unwrap())),
                    "{all}: {answer}"
                );
            }
        }
    }

    #[tokio::test]
    async fn a_taken_default_port_is_not_fatal_and_a_configured_one_is() {
        let content = || content(String::new);
        let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = Some(taken.local_addr().unwrap());
        assert!(start(HttpListener { address, explicit: false, tls: None }, content()).unwrap().is_none());
        let error =
            start(HttpListener { address, explicit: true, tls: None }, content()).unwrap_err().to_string();
        assert!(error.contains("ottla.http.listener") && error.contains("in use"), "{error}");
        assert!(
            start(HttpListener { address: None, explicit: true, tls: None }, content()).unwrap().is_none()
        );
    }
}
