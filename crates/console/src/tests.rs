//! The protections, through the gate. The cluster is a script that lets clients connect and log in.

mod pages;
mod provider;
mod schemas;
mod sessions;
mod sign_on;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{ConnectInfo, Request};
use axum::http::HeaderMap;
use axum::routing::{get, post};
use maud::html;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tower_service::Service as _;

use super::*;
use crate::gate::{BODY_BYTES_MAX, WORKING_MAX};
use crate::page::{Page, Section};
use crate::visit::Visit;

const TRUSTED: [u8; 4] = [192, 0, 2, 9];

/// Serves ApiVersions, PLAIN, and Metadata in version 1 without brokers and topics.
async fn cluster(listener: TcpListener, accepts_logins: Arc<AtomicBool>) {
    let mut connections = JoinSet::new();
    while let Ok((mut stream, _)) = listener.accept().await {
        let accepts_logins = accepts_logins.clone();
        connections.spawn(async move {
            while let Ok(size) = stream.read_u32().await {
                let mut request = vec![0; size as usize];
                stream.read_exact(&mut request).await.unwrap();
                let body: &[u8] = match request[1] {
                    17 => &[0; 6],
                    36 if accepts_logins.load(Ordering::Relaxed) => &[0; 8],
                    36 => &[0, 58, 0, 0, 0, 0, 0, 0],
                    18 if request[3] == 0 => &[0; 6],
                    18 => &[0, 0, 2, 0, 3, 0, 1, 0, 1, 0, 0, 0, 0, 0, 0],
                    _ => &[0; 12],
                };
                let size = (4 + body.len() as u32).to_be_bytes();
                stream.write_all(&[&size, &request[4..8], body].concat()).await.unwrap();
            }
        });
    }
}

#[derive(Clone)]
struct Browser {
    routes: Router,
    peer: [u8; 4],
    cookie: String,
    /// How often the handlers of `/change` and `/hang` were entered.
    entered: Arc<AtomicUsize>,
    accepts_logins: Arc<AtomicBool>,
}

struct Answer {
    status: u16,
    headers: HeaderMap,
    body: String,
}

impl Browser {
    async fn of(admission: Admission, read_only: bool) -> Browser {
        Browser::with_registry(admission, read_only, None).await
    }

    async fn with_registry(admission: Admission, read_only: bool, registry: Option<Remote>) -> Browser {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::options(&listener.local_addr().unwrap().to_string());
        let accepts_logins = Arc::new(AtomicBool::new(false));
        tokio::spawn(cluster(listener, accepts_logins.clone()));
        let entered = Arc::new(AtomicUsize::new(0));
        let (changes, hangs) = (entered.clone(), entered.clone());
        let show = async |visit: Visit| {
            let form = visit.post("/change", html! { button { "Change" } });
            Page::new(Section::Topics, visit.query.text("name"), form)
        };
        let change = move |visit: Visit| async move {
            changes.fetch_add(1, Ordering::Relaxed);
            visit.done("<i>changed", &visit.link("/", &[]))
        };
        let hang = move || async move {
            hangs.fetch_add(1, Ordering::Relaxed);
            std::future::pending::<()>().await;
        };
        let pages =
            Router::new().route("/", get(show)).route("/change", post(change)).route("/hang", get(hang));
        let refused = async || crate::login::session_ended();
        let pages = pages.route("/login-refused", get(refused));
        let pages =
            pages.merge(pages::routes()).merge(crate::schemas::routes()).merge(crate::clients::routes());
        let name = Some("<b>shop".to_owned());
        let hosts = vec!["kafka.example".to_owned()];
        let is_trusted = Box::new(|peer| peer == IpAddr::from(TRUSTED));
        let routes = Console {
            client,
            registry,
            name,
            admission,
            roots: vec!["/console".to_owned()],
            hosts,
            is_trusted,
            read_only,
        }
        .around(pages);
        Browser { routes, peer: [127, 0, 0, 1], cookie: String::new(), entered, accepts_logins }
    }

    async fn send(&mut self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Answer {
        let peer = ConnectInfo(SocketAddr::from((self.peer, 1)));
        let mut request = Request::builder().method(method).uri(format!("/console{path}")).extension(peer);
        // Of two headers with one name the first counts.
        for (name, value) in headers.iter().chain(&[("host", "localhost:9095"), ("cookie", &self.cookie)]) {
            request = request.header(*name, value.as_bytes());
        }
        let response = self.routes.call(request.body(Body::from(body.to_owned())).unwrap()).await.unwrap();
        let (head, body) = response.into_parts();
        if let Some(cookie) = head.headers.get("set-cookie") {
            self.cookie = cookie.to_str().unwrap().split(';').next().unwrap().to_owned();
        }
        let body = String::from_utf8(to_bytes(body, usize::MAX).await.unwrap().to_vec()).unwrap();
        assert!(
            head.headers.get("content-length").is_none_or(|bytes| *bytes == body.len().to_string()),
            "{path}"
        );
        Answer { status: head.status.as_u16(), headers: head.headers, body }
    }

    async fn get(&mut self, path: &str) -> Answer {
        self.send("GET", path, &[], "").await
    }

    /// The body of a form of this session.
    async fn form(&mut self) -> String {
        let page = self.get("/").await.body;
        let (_, rest) = page.split_once("name=\"csrf\" value=\"").expect(&page);
        format!("csrf={}", rest.split('"').next().unwrap())
    }

    fn entered(&self) -> usize {
        self.entered.load(Ordering::Relaxed)
    }
}

fn token() -> Admission {
    Admission::Token("secret".to_owned())
}

#[tokio::test]
async fn the_token_is_exchanged_for_a_cookie_that_logging_out_ends() {
    let mut browser = Browser::of(token(), false).await;
    for path in ["/", "/?token=", "/?token=secre", "/?token=secrets", "/login", "/hang"] {
        assert_eq!(browser.get(path).await.status, 401, "{path}");
    }
    let answer = browser.get("/?token=secret").await;
    assert_eq!(answer.headers["location"], "./");
    let cookie = answer.headers["set-cookie"].to_str().unwrap();
    assert!(cookie.starts_with("ottla-console-9095-") && !cookie.contains("secret"), "{cookie}");
    assert!(cookie.ends_with("; Path=/; HttpOnly; SameSite=Lax"), "{cookie}");
    let (form, mut copy) = (browser.form().await, browser.clone());
    assert_eq!(browser.send("POST", "/logout", &[], &form).await.status, 303);
    assert_eq!(copy.get("/").await.status, 401);
}

#[tokio::test]
async fn the_form_of_an_earlier_session_logs_out_only_from_the_same_origin() {
    let mut browser = Browser::of(token(), false).await;
    browser.get("/?token=secret").await;
    for headers in [&[][..], &[("origin", "http://localhost:3000")], &[("origin", "null")]] {
        assert_eq!(browser.send("POST", "/logout", headers, "csrf=old").await.status, 403, "{headers:?}");
    }
    let mut copy = browser.clone();
    assert_eq!(copy.get("/").await.status, 200);
    let own = [("origin", "http://localhost:9095")];
    assert_eq!(browser.send("POST", "/logout", &own, "csrf=old").await.status, 303);
    assert_eq!(copy.get("/").await.status, 401);
}

#[tokio::test]
async fn a_form_that_is_sent_twice_is_applied_once() {
    let mut browser = Browser::of(Admission::Open, false).await;
    let form = browser.form().await;
    for (fields, entered) in [("a&text=x", 1), ("a&text=x", 1), ("a&text=y", 2), ("b&text=x", 3)] {
        let answer = browser.send("POST", "/change", &[], &format!("{form}&submission={fields}")).await;
        assert_eq!((answer.headers["location"].to_str().unwrap(), browser.entered()), ("./", entered));
    }
}

#[tokio::test]
async fn under_https_only_cookies_with_the_host_prefix_are_read() {
    let mut browser = Browser::of(token(), false).await;
    let https = [("host", "kafka.example"), ("x-forwarded-proto", "https")];
    let answer = browser.send("GET", "/?token=secret", &https, "").await;
    let cookie = answer.headers["set-cookie"].to_str().unwrap();
    assert!(cookie.ends_with("; Path=/; HttpOnly; SameSite=Lax; Secure"), "{cookie}");
    let unprefixed = browser.cookie.strip_prefix("__Host-").unwrap().to_owned();
    // Another host of the domain can set all of these except the first.
    for (prefix, status) in [("__Host-", 200), ("", 401), ("__host-", 401), ("\u{2000}__Host-", 401)] {
        browser.cookie = format!("{prefix}{unprefixed}");
        assert_eq!(browser.send("GET", "/", &https, "").await.status, status, "{prefix}");
    }
    browser.cookie = format!("__Host-{unprefixed}; __Host-{unprefixed}");
    assert_eq!(browser.send("GET", "/", &https, "").await.status, 401);
}

#[tokio::test]
async fn only_a_form_of_this_session_and_this_origin_changes_something() {
    let mut browser = Browser::of(Admission::Open, false).await;
    let (mut stranger, mut other) = (browser.clone(), browser.clone());
    let form = browser.form().await;
    for body in ["", "csrf=", &other.form().await] {
        assert_eq!(browser.send("POST", "/change", &[], body).await.status, 403);
    }
    assert_eq!(stranger.send("POST", "/change", &[], &form).await.status, 403);
    for header in [
        ("origin", "http://other.example"),
        ("origin", "http://localhost:3000"),
        ("origin", "null"),
        ("sec-fetch-site", "cross-site"),
        ("sec-fetch-site", "same-site"),
    ] {
        let answer = browser.send("POST", "/change", &[header, ("sec-fetch-dest", "document")], &form).await;
        assert_eq!(answer.status, 403, "{header:?}");
    }
    assert_eq!(browser.get(&format!("/change?{form}")).await.status, 405);
    assert_eq!(browser.entered(), 0);

    let own = [("origin", "http://localhost:9095"), ("sec-fetch-site", "same-origin")];
    assert_eq!(browser.send("POST", "/change", &own, &form).await.status, 303);
    assert_eq!(browser.entered(), 1);
    assert!(browser.get("/").await.body.contains("&lt;i&gt;changed"));
    assert!(!browser.get("/").await.body.contains("changed"));
}

#[tokio::test]
async fn the_port_of_the_origin_may_differ_only_if_the_browser_vouches_for_it() {
    let browser = Browser::of(Admission::Open, false).await;
    for (host, origin, site, status) in [
        ("kafka.example", "https://kafka.example:8443", Some("same-origin"), 405),
        ("kafka.example:443", "https://Kafka.example", Some("same-origin"), 405),
        ("[::1]", "http://[::1]:8080", Some("same-origin"), 405),
        ("kafka.example", "https://kafka.example:8443", Some("same-site"), 403),
        ("kafka.example", "https://kafka.example:8443", Some("none"), 403),
        ("kafka.example", "https://kafka.example:8443", None, 403),
        ("kafka.example", "https://other.example", Some("same-origin"), 403),
    ] {
        let mut headers = vec![("host", host), ("origin", origin)];
        headers.extend(site.map(|site| ("sec-fetch-site", site)));
        // What passes the gate finds that this path has no page.
        let answer = browser.clone().send("GET", "/change", &headers, "").await;
        assert_eq!(answer.status, status, "{headers:?}");
    }
}

#[tokio::test]
async fn links_and_redirects_lead_to_the_console_under_any_prefix() {
    let mut browser = Browser::of(Admission::Open, false).await;
    assert_eq!(browser.get("").await.headers["location"], "./console/");
    let deep = browser.get("/no/such/page").await;
    assert!(deep.headers["set-cookie"].to_str().unwrap().contains("; Path=/;"), "it is for all pages");
    for (page, base) in [(deep.body, "../../"), (browser.get("/").await.body, "./")] {
        let links =
            ["href=\"", "src=\"", "action=\""].into_iter().flat_map(|start| page.split(start).skip(1));
        let links: Vec<_> = links.filter(|link| !link.starts_with('#')).collect();
        assert!(links.len() > 10 && links.iter().all(|link| link.starts_with(base)), "{page}");
    }
}

#[tokio::test]
async fn another_site_may_link_to_a_page_but_not_load_frame_or_rebind_it() {
    let mut browser = Browser::of(Admission::Open, false).await;
    for (place, status) in [("document", 200), ("iframe", 403), ("image", 403), ("empty", 403)] {
        let headers = [("sec-fetch-site", "cross-site"), ("sec-fetch-dest", place)];
        let answer = browser.send("GET", "/?name=%3Cscript%3E", &headers, "").await;
        assert_eq!(answer.status, status, "{place}");
        assert!(!answer.body.contains("<script>"));
        let policy = answer.headers["content-security-policy"].to_str().unwrap();
        assert!(policy.contains("frame-ancestors 'none'") && !policy.contains("unsafe"));
        assert_eq!(answer.headers["cache-control"], "no-store");
    }
    for (host, status) in [
        ("[::1]:9095", 200),
        ("192.0.2.1", 200),
        ("Kafka.Example:443", 200),
        ("other.example:9095", 403),
        ("localhost.other.example", 403),
        ("127.0.0.1.other.example", 403),
        ("other.example@localhost", 400),
    ] {
        assert_eq!(browser.send("GET", "/", &[("host", host)], "").await.status, status, "{host}");
    }
}

#[tokio::test]
async fn a_console_without_a_login_answers_no_proxy_unless_hosts_are_named() {
    let (asset, proxied) = ("/assets/logo.svg", [("x-forwarded-for", "192.0.2.1")]);
    let mut browser = Browser::of(Admission::Open, false).await;
    assert_eq!(browser.send("GET", "/", &proxied, "").await.status, 200);
    let (client, admission) = (Client::options(""), Admission::Open);
    let (hosts, is_trusted) = (Vec::new(), Box::new(|_| false));
    let console = Console {
        client,
        registry: None,
        name: None,
        admission,
        roots: vec!["/console".to_owned()],
        hosts,
        is_trusted,
        read_only: false,
    };
    browser.routes = console.routes();
    assert_eq!(browser.get(asset).await.status, 200);
    for path in [asset, "/topics"] {
        assert_eq!(browser.send("GET", path, &proxied, "").await.status, 403, "{path}");
    }
}

#[tokio::test]
async fn a_read_only_console_refuses_all_but_logging_out() {
    let mut browser = Browser::of(token(), true).await;
    browser.get("/?token=secret").await;
    assert!(!browser.get("/").await.body.contains("/change"));
    let form = browser.form().await;
    for method in ["POST", "PUT", "DELETE", "PATCH"] {
        let answer = browser.send(method, "/change", &[], &form).await;
        assert!(answer.status == 403 && answer.body.contains("is read-only"), "{method}");
    }
    assert_eq!(browser.entered(), 0);
    assert_eq!(browser.send("POST", "/logout", &[], &form).await.status, 303);
}

#[tokio::test]
async fn no_password_is_asked_for_or_taken_where_the_network_can_read_it() {
    let login = Admission::Login { passwords: vec![SaslMechanism::Plain], tokens: None };
    let mut browser = Browser::of(login, false).await;
    assert_eq!(browser.get("/hang").await.headers["location"], "./login");
    let (near, far) = ([127, 0, 0, 1], [192, 0, 2, 1]);
    let (named, https) = (("host", "kafka.example"), ("x-forwarded-proto", "https"));
    for (peer, headers, is_private) in [
        (near, &[][..], true),
        (near, &[named, https], true),
        (near, &[named], false),
        (near, &[("x-forwarded-for", "192.0.2.1")], false),
        (far, &[], false),
        (far, &[named, https], false),
        (TRUSTED, &[], true),
        (TRUSTED, &[named, https], true),
        (TRUSTED, &[named, ("x-forwarded-proto", "HTTPS, http")], true),
        (TRUSTED, &[named, ("forwarded", "for=192.0.2.1;proto=https")], true),
        (TRUSTED, &[named, ("x-forwarded-proto", "http")], false),
        (TRUSTED, &[named], false),
    ] {
        browser.peer = peer;
        let page = browser.send("GET", "/login", headers, "").await.body;
        assert_eq!(page.contains("name=\"password\""), is_private, "{peer:?} {headers:?}");
        // This cluster lets nobody log in.
        let answer = browser.send("POST", "/login", headers, "user=a&password=hunter2").await;
        assert_eq!(answer.status == 403, !is_private, "{}", answer.body);
        assert!(browser.cookie.is_empty() && !answer.body.contains("hunter2"));
    }

    let mut browser = Browser { peer: far, ..Browser::of(Admission::Open, false).await };
    let form = browser.form().await;
    assert_eq!(browser.send("POST", "/change", &[], &format!("{form}&password=x")).await.status, 403);
    assert_eq!(browser.send("POST", "/change", &[], &form).await.status, 303);
}

#[tokio::test]
async fn stalled_uploads_do_not_delay_other_visitors() {
    let mut browser = Browser::of(Admission::Open, false).await;
    browser.form().await;
    let mut uploads = JoinSet::new();
    for _ in 0..2 * WORKING_MAX {
        let request =
            Request::post("/console/change").extension(ConnectInfo(SocketAddr::from((browser.peer, 1))));
        let body = Body::from_stream(futures_util::stream::pending::<std::io::Result<Vec<u8>>>());
        let request = request.header("host", "localhost:9095").header("cookie", &browser.cookie).body(body);
        uploads.spawn(browser.routes.call(request.unwrap()));
    }
    tokio::task::yield_now().await;
    assert_eq!(browser.get("/").await.status, 200);
    assert!(uploads.try_join_next().is_none(), "the page has waited for an upload");
}

#[tokio::test]
async fn requests_are_limited_in_size_number_and_time() {
    let mut browser = Browser::of(Admission::Open, false).await;
    let form = browser.form().await;
    for filler in ["x".repeat(BODY_BYTES_MAX), "x&".repeat(20_000)] {
        assert_eq!(browser.send("POST", "/change", &[], &format!("{form}&{filler}")).await.status, 413);
    }
    tokio::time::pause();
    let mut requests = JoinSet::new();
    for mut browser in vec![browser.clone(); 2 * WORKING_MAX] {
        requests.spawn(async move { browser.get("/hang").await.status });
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(browser.entered(), WORKING_MAX);
    let statuses = tokio::time::timeout(Duration::from_secs(60), requests.join_all()).await.unwrap();
    assert_eq!(statuses, [504; 2 * WORKING_MAX]);
    assert_eq!(browser.get("/").await.status, 200);
}
