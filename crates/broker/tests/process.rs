//! The real binary: start, HTTP, health, signals, errors at the start.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, Command, Output, Stdio};
use std::time::{Duration, Instant};

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_configs::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResponse, AlterableConfig,
};
use ottla_protocol::generated::create_topics::{CreatableTopic, CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::ids::Offset;
use ottla_protocol::records::{Builder, Compression};
use ottla_transport::client::Client;

const DEADLINE: Duration = Duration::from_secs(30);

fn command(directory: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(ottla_test_support::program(env!("CARGO_BIN_EXE_ottla-broker")));
    command.current_dir(directory).args(arguments).stdin(Stdio::null()).stdout(Stdio::null());
    command.env_remove("RUST_LOG");
    command
}

struct BrokerProcess {
    process: Child,
    log: BufReader<ChildStderr>,
    http: String,
    seen: String,
}

impl Drop for BrokerProcess {
    fn drop(&mut self) {
        // Ended already in the good case.
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

impl BrokerProcess {
    /// A broker on free ports, once its log says that it is ready.
    fn start(directory: &Path, more: &[&str]) -> BrokerProcess {
        BrokerProcess::until("took_ms", directory, more)
    }

    /// A broker on free ports, once its log has that word.
    fn until(word: &str, directory: &Path, more: &[&str]) -> BrokerProcess {
        let mut arguments = vec!["--override", "listeners=PLAINTEXT://127.0.0.1:0"];
        arguments.extend(["--override", "ottla.http.listener=127.0.0.1:0"]);
        arguments.extend(more);
        let mut process = command(directory, &arguments).stderr(Stdio::piped()).spawn().unwrap();
        let log = BufReader::new(process.stderr.take().unwrap());
        let mut running = BrokerProcess { process, log, http: String::new(), seen: String::new() };
        running.read_until(word);
        let from = running.seen.find("http on http://").expect("the log names the HTTP listener") + 15;
        running.http = running.seen[from..].split_whitespace().next().unwrap().to_owned();
        running
    }

    /// Reads the log until a line has the word (or the process ends, which fails).
    fn read_until(&mut self, word: &str) {
        loop {
            let mut line = String::new();
            let read = self.log.read_line(&mut line).unwrap();
            assert!(read > 0, "the process ended without {word}:\n{}", self.seen);
            self.seen.push_str(&line);
            if line.contains(word) {
                return;
            }
        }
    }

    fn get(&self, path: &str) -> (u16, String) {
        self.get_with(path, "")
    }

    fn get_with(&self, path: &str, headers: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(&self.http).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\r\n")
            .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        (head[9..12].parse().unwrap(), body.to_owned())
    }

    fn signal(&self, name: &str) {
        // The shell's own `kill`: a minimal system has no program of that name.
        let line = format!("kill -{name} {}", self.process.id());
        assert!(Command::new("sh").args(["-c", &line]).status().unwrap().success());
    }

    /// The exit code (none: killed by a signal) and the whole log.
    fn wait(mut self) -> (Option<i32>, String) {
        let end = Instant::now() + DEADLINE;
        self.log.read_to_string(&mut self.seen).unwrap();
        loop {
            if let Some(status) = self.process.try_wait().unwrap() {
                return (status.code(), self.seen.clone());
            }
            assert!(Instant::now() < end, "the process has closed its log and does not end");
            std::thread::yield_now();
        }
    }
}

fn output(directory: &Path, arguments: &[&str]) -> Output {
    command(directory, arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn it_serves_http_and_stops_on_either_signal() {
    for signal in ["TERM", "INT"] {
        let directory = tempfile::tempdir().unwrap();
        let running = BrokerProcess::start(directory.path(), &[]);
        assert_eq!(running.get("/healthz"), (200, "ready\n".to_owned()));
        assert_eq!(running.get("/readyz"), (200, "ready\n".to_owned()));
        let (status, metrics) = running.get("/metrics");
        assert_eq!(status, 200);
        assert!(
            metrics.contains("# TYPE ottla_build_info gauge\n") && metrics.contains("ottla_connections "),
            "{metrics}"
        );
        assert_eq!(running.get("/nonsense").0, 404);
        assert!(running.seen.contains(&format!("the console is at http://{}/console/", running.http)));
        let (status, page) = running.get("/console/topics");
        assert!(status == 200 && page.contains("<h1>Topics</h1>"), "{page}");
        for asked in
            [&["health", "--address", &running.http][..], &["health", "--live", "--address", &running.http]]
        {
            let health = output(directory.path(), asked);
            assert_eq!((health.status.code(), stderr(&health).as_str()), (Some(0), "ready\n"));
        }
        let own = format!("ottla.http.listener={}", running.http);
        assert_eq!(output(directory.path(), &["health", "--override", &own]).status.code(), Some(0));
        running.signal(signal);
        let (code, log) = running.wait();
        assert_eq!(code, Some(0), "{log}");
        assert!(log.contains(&format!("SIG{signal}")) && log.contains("stopped"), "{log}");
    }
}

#[test]
fn what_a_start_waits_for_is_told() {
    let directory = tempfile::tempdir().unwrap();
    let absent = "127.0.0.1:1";
    let quorum = format!("controller.quorum.bootstrap.servers={absent}");
    let more = ["--override", "process.roles=broker", "--override", &quorum];
    let running = BrokerProcess::until("looking for the coordinators", directory.path(), &more);
    assert!(running.seen.contains("refused"), "{}", running.seen);
    let (status, state) = running.get("/readyz");
    let waits = format!("starting: looking for the coordinators at {absent}: {absent}: Connection refused");
    assert!(status == 503 && state.starts_with(&waits), "{state}");
}

#[test]
fn a_stop_that_is_asked_for_twice_at_once_is_an_orderly_one() {
    let directory = tempfile::tempdir().unwrap();
    let running = BrokerProcess::start(directory.path(), &[]);
    // As `timeout` does it. Stopped meanwhile, so that both signals are there before it can act on the first.
    for signal in ["STOP", "TERM", "INT", "CONT"] {
        running.signal(signal);
    }
    let (code, log) = running.wait();
    assert_eq!(code, Some(0), "{log}");
    assert!(log.contains("stopped") && !log.contains("ending immediately"), "{log}");
}

#[test]
fn health_says_no_when_nobody_answers() {
    let directory = tempfile::tempdir().unwrap();
    let unused = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let health = output(directory.path(), &["health", "--address", &unused]);
    assert_eq!(health.status.code(), Some(1));
    assert!(stderr(&health).contains("no answer from http://"), "{}", stderr(&health));
    // Something else on the port: it takes the connection and says nothing.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let health = output(directory.path(), &["health", "--address", &address, "--timeout-ms", "20"]);
    assert_eq!(health.status.code(), Some(1));
}

#[test]
fn without_arguments_it_says_where_it_is() {
    // Whoever has the port, this test or somebody else: the broker says what it would do, and ends before it has touched anything.
    let _taken = TcpListener::bind("127.0.0.1:9092");
    let directory = tempfile::tempdir().unwrap();
    let refused = output(directory.path(), &[]);
    let said = stderr(&refused);
    assert!(said.contains("data in ./ottla-data, listening on PLAINTEXT://127.0.0.1:9092"), "{said}");
    assert!(said.contains("127.0.0.1:9092 is already in use"), "{said}");
    assert_eq!((refused.status.code(), directory.path().read_dir().unwrap().count()), (Some(1), 0));
}

#[test]
fn what_is_wrong_at_the_start_is_said_and_fails() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("bad.properties"), "# one\nnum.partitions=x\n").unwrap();
    let bad = output(directory.path(), &["bad.properties"]);
    assert_eq!(bad.status.code(), Some(1));
    let expected = "ottla-broker: num.partitions=x (bad.properties, line 2): not a whole number of 32 bits";
    assert!(stderr(&bad).starts_with(expected), "{}", stderr(&bad));
    let absent = output(directory.path(), &["--config", "absent.properties"]);
    assert_eq!(absent.status.code(), Some(1));
    assert!(stderr(&absent).contains("cannot read the configuration file absent.properties"));
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let listener = format!("ottla.http.listener={}", taken.local_addr().unwrap());
    let no_http = output(
        directory.path(),
        &["--override", &listener, "--override", "listeners=PLAINTEXT://127.0.0.1:0"],
    );
    assert_eq!(no_http.status.code(), Some(1));
    assert!(stderr(&no_http).contains("for HTTP (ottla.http.listener)"), "{}", stderr(&no_http));
    assert_eq!(output(directory.path(), &["--nonsense"]).status.code(), Some(2));
}

#[test]
fn odd_settings_warn_and_json_is_json() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("server.properties");
    std::fs::write(&file, "num.partitons=3\ndelegation.token.secret.key=x\n").unwrap();
    let running = BrokerProcess::start(directory.path(), &["--log-json", file.to_str().unwrap()]);
    running.signal("TERM");
    let (code, log) = running.wait();
    assert_eq!(code, Some(0), "{log}");
    assert!(log.lines().all(|line| line.starts_with('{') && line.ends_with('}')), "{log}");
    assert!(log.contains("did you mean num.partitions?"), "{log}");
    assert!(log.contains("this setting protects nothing"), "{log}");
}

#[tokio::test]
async fn the_authorizer_has_its_effect_however_the_file_was_saved() {
    let text = "\u{feff}authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\r\nsuper.users=User:root\r\n\r\n";
    let wide =
        |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    let denied = ErrorCode::TopicAuthorizationFailed;
    for (saved, expected) in [
        (text.as_bytes().to_vec(), denied),
        (wide(text, u16::to_le_bytes), denied),
        (wide(text, u16::to_be_bytes), denied),
        (wide(&text.replace("root", "ANONYMOUS"), u16::to_le_bytes), ErrorCode::None),
    ] {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("server.properties"), saved).unwrap();
        // No other test takes ports of this address.
        let address = TcpListener::bind("127.0.0.16:0").unwrap().local_addr().unwrap();
        let listener = format!("listeners=PLAINTEXT://{address}");
        let _running =
            BrokerProcess::start(directory.path(), &["server.properties", "--override", &listener]);
        let client = Client::connect(address).await.unwrap();
        let topic = CreatableTopic {
            name: "t".into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let response: CreateTopicsResponse = client.call(&request, 7).await.unwrap();
        assert_eq!(response.topics[0].error_code, expected.code());
    }
}

#[test]
fn with_an_authorizer_the_metrics_name_topics_only_to_a_scraper_that_authenticates() {
    let directory = tempfile::tempdir().unwrap();
    let settings = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:ANONYMOUS",
        "ottla.first.users=SCRAM-SHA-256=[name=ann,password=x]",
        "ottla.metrics.principals=User:ann",
        "ottla.create.topics=merger:1:1",
    ];
    let running = BrokerProcess::start(directory.path(), &settings.map(|it| ["--override", it]).concat());
    let end = Instant::now() + DEADLINE;
    // The credentials are ann:x.
    while !running.get_with("/metrics", "Authorization: Basic YW5uOng=\r\n").1.contains("merger") {
        assert!(Instant::now() < end, "the scraper does not get the topic's name");
    }
    let (status, totals) = running.get("/metrics");
    assert!(status == 200 && totals.contains("\nottla_partitions 1\n"), "{totals}");
    assert!(!totals.contains("merger"), "{totals}");
}

#[tokio::test]
async fn a_setting_without_effect_gets_a_warning_when_it_is_set_and_at_each_start() {
    let directory = tempfile::tempdir().unwrap();
    // No other test takes ports of this address.
    let address = TcpListener::bind("127.0.0.44:0").unwrap().local_addr().unwrap();
    let listener = format!("listeners=PLAINTEXT://{address}");
    for sets in [true, false] {
        let running = BrokerProcess::start(directory.path(), &["--override", &listener]);
        if sets {
            let set = |name: &str, value: &str| AlterableConfig {
                name: name.into(),
                value: Some(value.into()),
                ..Default::default()
            };
            let configs = vec![set("log.preallocate", "true"), set("log.retention.ms", "5000")];
            let resources = vec![AlterConfigsResource { resource_type: 4, configs, ..Default::default() }];
            let request = AlterConfigsRequest { resources, ..Default::default() };
            let response: AlterConfigsResponse =
                Client::connect(address).await.unwrap().call(&request, 2).await.unwrap();
            assert_eq!(response.responses[0].error_message, None);
        }
        running.signal("TERM");
        let (_, log) = running.wait();
        let warnings: Vec<_> = log.lines().filter(|line| line.contains("has no effect")).collect();
        assert!(
            matches!(warnings[..], [one] if one.contains("WARN") && one.contains("log.preallocate")),
            "{log}"
        );
    }
}

#[test]
fn a_protection_without_effect_and_a_placeholder_without_a_value_stop_the_start() {
    for (setting, expected) in [
        ("authorizer.classname=A", "would protect nothing; did you mean authorizer.class.name?"),
        (
            "create.topic.policy.class.name=our.Policy",
            "cannot load Java classes: no policy checks new topics",
        ),
        ("ssl.key.password=${env:KEY}", "ssl.key.password=[hidden] (--override): it has a placeholder"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        // An address that is none ends a process that gets further.
        let refused = output(directory.path(), &["--override", setting, "--override", "listeners=none"]);
        assert!(stderr(&refused).contains(expected), "{}", stderr(&refused));
        assert_eq!((refused.status.code(), directory.path().read_dir().unwrap().count()), (Some(1), 0));
    }
}

#[test]
fn subcommands_resolve_placeholders_as_the_broker_does() {
    let directory = tempfile::tempdir().unwrap();
    let file = "config.providers=f\nconfig.providers.f.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
                log.dirs='${f:site:data}' # from the site\nottla.http.listener=${f:site:http}";
    std::fs::write(directory.path().join("server.properties"), file).unwrap();
    let site = |http: &str| {
        std::fs::write(directory.path().join("site"), format!("data=kept\nhttp={http}")).unwrap()
    };
    let run = |subcommand| output(directory.path(), &[subcommand, "--config", "server.properties"]);
    site("127.0.0.1:0");
    let running = BrokerProcess::start(directory.path(), &["server.properties"]);
    site(&running.http);
    assert_eq!(stderr(&run("health")), "ready\n");
    running.signal("TERM");
    assert_eq!(running.wait().0, Some(0));
    assert!(directory.path().join("kept/meta.properties").exists());
    assert_eq!(run("check").status.code(), Some(0), "{}", stderr(&run("check")));
}

#[test]
fn who_is_open_to_the_whole_network_says_so() {
    let all = ["listeners=PLAINTEXT://0.0.0.0:0", "advertised.listeners=PLAINTEXT://127.0.0.1:0"];
    let all = all.map(|setting| ["--override", setting]).concat();
    for (more, is_open) in [(&all[..], true), (&[], false)] {
        let directory = tempfile::tempdir().unwrap();
        let log = BrokerProcess::start(directory.path(), more).seen.clone();
        assert_eq!(log.contains("OPEN TO EVERYBODY on the network"), is_open, "{log}");
    }
}

#[test]
fn why_it_ends_is_the_last_line_of_its_log() {
    let directory = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let listener = format!("ottla.http.listener={}", taken.local_addr().unwrap());
    let ended = output(directory.path(), &["--log-json", "--override", &listener]);
    let log = stderr(&ended);
    assert!(log.lines().all(|line| line.starts_with('{') && line.ends_with('}')), "{log}");
    let last = log.lines().last().unwrap();
    assert!(last.contains("\"ERROR\"") && last.contains("for HTTP (ottla.http.listener)"), "{log}");
}

/// A log of `count` batches in the data directory.
fn write_log(directory: &Path, count: i64) -> PathBuf {
    let mut log = Vec::new();
    for offset in 0..count {
        let mut builder = Builder::new(Compression::None).base_offset(Offset(offset));
        builder.append(1_700_000_000_000, None, Some(b"a record"), &[]).unwrap();
        log.extend_from_slice(&builder.finish().unwrap());
    }
    let partition = directory.join("ottla-data/orders-0");
    std::fs::create_dir_all(&partition).unwrap();
    let path = partition.join("00000000000000000000.log");
    std::fs::write(&path, log).unwrap();
    path
}

#[test]
fn damage_is_found_while_the_broker_runs_and_mended_when_it_has_stopped() {
    let directory = tempfile::tempdir().unwrap();
    let run = |arguments: &[&str]| {
        let output = output(directory.path(), arguments);
        (output.status.code(), format!("{}{}", String::from_utf8_lossy(&output.stdout), stderr(&output)))
    };
    let (code, text) = run(&["check"]);
    assert!(code == Some(1) && text.contains("no broker data found in"), "{text}");
    let running = BrokerProcess::start(directory.path(), &[]);
    let path = write_log(directory.path(), 5);
    let (code, text) = run(&["check", "orders-0"]);
    assert!(code == Some(0) && text.starts_with("1 logs with"), "{text}");
    let mut bytes = std::fs::read(&path).unwrap();
    let size = bytes.len() / 5;
    bytes[2 * size + 70] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    let (code, text) = run(&["check"]);
    assert!(code == Some(1) && text.contains("orders-0: offset 2 is lost"), "{text}");
    assert!(text.contains("ottla-broker mend orders-0"), "{text}");
    let (code, text) = run(&["mend", "orders-0"]);
    assert!(code == Some(1) && text.contains("in use: stop the broker first"), "{text}");
    running.signal("TERM");
    running.wait();
    assert_eq!(run(&["mend", "orders-1"]).0, Some(1), "there is none");
    // The broker did not know the partition, and nothing of it.
    assert_eq!(std::fs::read(&path).unwrap(), bytes);
    let (code, text) = run(&["mend", "orders-0"]);
    assert!(code == Some(0) && text.contains("orders-0 is repaired"), "{text}");
    assert_eq!(std::fs::metadata(&path).unwrap().len(), 4 * size as u64);
    assert_eq!(run(&["check"]).0, Some(0));
}

#[test]
fn help_version_and_the_reference() {
    let directory = tempfile::tempdir().unwrap();
    let text = |arguments: &[&str]| {
        let output = output(directory.path(), arguments);
        assert_eq!(output.status.code(), Some(0), "{arguments:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(text(&["--version"]).starts_with("ottla-broker "));
    let help = text(&["--help"]);
    for word in ["--override", "KAFKA_LOG_DIRS", "health", "./ottla-data", "127.0.0.1:9092", "/metrics"] {
        assert!(help.contains(word), "{word} is missing in\n{help}");
    }
    assert!(!help.contains("print-config-docs"));
    assert!(text(&["print-config-docs"]).contains("| `num.partitions` |"));
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0, "asking leaves nothing behind");
}
