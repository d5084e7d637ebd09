//! The broker's program with the variables and files that compose files give to other Kafka images. A directory stands for the root
//! of the container, and the loopback address for all its interfaces.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use ottla_integration_tests::broker::{binary, built, free_port, wait_for_end};
use ottla_integration_tests::wait::wait_until;
use ottla_integration_tests::wire::Connection;
use ottla_integration_tests::{http, work_directory};
use ottla_protocol::generated::metadata::MetadataResponse;
use tempfile::TempDir;

use crate::certificates::Authority;

const WAIT_MAX: Duration = Duration::from_secs(60);

struct Container {
    root: TempDir,
    /// Of the image's default listener.
    port: u16,
    http: u16,
    spare_http: u16,
    child: Option<Child>,
}

impl Container {
    fn new() -> Container {
        let root = tempfile::tempdir_in(work_directory()).expect("a temporary directory");
        Container { root, port: free_port(), http: free_port(), spare_http: free_port(), child: None }
    }

    fn mount(&self, path: &str, content: impl AsRef<[u8]>) -> String {
        let path = self.root.path().join(path);
        fs::create_dir_all(path.parent().expect("below the root")).expect("a directory");
        fs::write(&path, content).expect("a file");
        path.display().to_string()
    }

    /// `variables` are lines of `NAME=VALUE`.
    fn command(&self, variables: &str) -> Command {
        let mut command = Command::new(binary());
        command.env_clear().env("OTTLA_IMAGE_ROOT", self.root.path());
        command.env("OTTLA_DEFAULT_LOG_DIR", self.root.path().join("var/lib/ottla"));
        command.env("OTTLA_DEFAULT_LISTENERS", format!("PLAINTEXT://127.0.0.1:{}", self.port));
        let (http, spare) = (self.http, self.spare_http);
        command.env("OTTLA_IMAGE_HTTP_LISTENERS", format!("127.0.0.1:{http},127.0.0.1:{spare}"));
        command.envs(variables.lines().filter_map(|line| line.trim().split_once('=')));
        command
    }

    /// Kills the running process, if there is one.
    fn spawn(&mut self, variables: &str, arguments: &[&str]) {
        self.kill();
        let log = File::create(self.root.path().join("log")).expect("the log opens");
        let mut command = self.command(variables);
        command
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a second handle"))
            .stderr(log);
        self.child = Some(command.spawn().expect("the broker starts"));
    }

    fn wait_until_ready(&mut self) {
        wait_until(WAIT_MAX, "readiness", || {
            let ended = self.child.as_mut().expect("it runs").try_wait().expect("own child");
            assert_eq!(ended, None, "it has ended");
            http::get(self.http, "/readyz").ok().filter(|(status, _)| *status == 200)
        });
        assert!(!self.log().contains("unknown setting"));
    }

    fn start(&mut self, variables: &str) {
        self.spawn(variables, &[]);
        self.wait_until_ready();
    }

    fn log(&self) -> String {
        fs::read_to_string(self.root.path().join("log")).unwrap_or_default()
    }

    fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // It may already have ended.
            child.kill().ok();
            child.wait().ok();
        }
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
    }
}

fn metadata(port: u16, topic: &str) -> MetadataResponse {
    Connection::open(SocketAddr::from(([127, 0, 0, 1], port))).metadata(topic)
}

/// The output of `ottla`; `None` if it fails.
fn ottla(port: u16, line: &str, password: &str) -> Option<String> {
    let mut command = Command::new(built("ottla"));
    command.env_clear().env("OTTLA_CONFIG", "/dev/null");
    command.envs((!password.is_empty()).then_some(("OTTLA_PASSWORD", password)));
    command.args(["--bootstrap", &format!("localhost:{port}"), "--timeout", "3s"]).args(line.split(' '));
    let output = command.stdin(Stdio::null()).output().expect("the command starts");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

#[test]
fn wurstmeisters_topics_are_there_when_it_is_ready_and_after_each_start() {
    let mut container = Container::new();
    let variables = "KAFKA_ADVERTISED_HOST_NAME=localhost
        KAFKA_CREATE_TOPICS=wide:1:3, events:4:1,no/name:1:1,state:1:1:compact";
    container.start(variables);
    let events = metadata(container.port, "events");
    assert_eq!((events.brokers[0].host.as_str(), events.topics[0].partitions.len()), ("localhost", 4));
    let state = ottla(container.port, "topic describe state", "").expect("it exists");
    assert!(state.contains("compact"), "{state}");
    wait_until(WAIT_MAX, "the topics that are missing in the log", || {
        ["topic=\"wide\"", "topic=\"no/name\""]
            .iter()
            .all(|topic| container.log().contains(topic))
            .then_some(())
    });
    container.start(&format!("{variables},later:2:1"));
    assert_eq!(metadata(container.port, "events").topics[0].topic_id, events.topics[0].topic_id);
    assert_eq!(metadata(container.port, "later").topics[0].partitions.len(), 2);
}

#[test]
fn a_cluster_gets_its_id_once_and_serves_at_the_advertised_port() {
    let (mut container, port) = (Container::new(), free_port());
    for id in ["first-Id_0123456789abc", "another"] {
        container.start(&format!("CLUSTER_ID={id}\nKAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:{port}"));
        for reached_at in [port, container.port] {
            let told = metadata(reached_at, "t");
            assert_eq!(told.cluster_id.as_deref(), Some("first-Id_0123456789abc"));
            assert_eq!(told.brokers[0].port, i32::from(port));
        }
    }
    wait_until(WAIT_MAX, "a warning", || container.log().contains("(CLUSTER_ID) is another").then_some(()));
}

/// As in a container, the health check does not get the broker's arguments.
#[test]
fn the_port_for_http_gives_way_to_a_listener_and_the_health_check_follows() {
    let mut container = Container::new();
    let listeners = format!("PLAINTEXT://127.0.0.1:{}", container.http);
    let file = container.mount("own.properties", format!("listeners={listeners}"));
    let variable = format!("KAFKA_LISTENERS={listeners}");
    for (variables, arguments) in [(&*variable, &[][..]), ("", &[&*file])] {
        let is_ready = |container: &Container| {
            container.command(variables).arg("health").output().expect("it starts").status.success()
        };
        assert!(!is_ready(&container));
        container.spawn(variables, arguments);
        wait_until(WAIT_MAX, "readiness", || is_ready(&container).then_some(()));
        assert_eq!(metadata(container.http, "t").brokers.len(), 1);
        assert_eq!(http::get(container.spare_http, "/metrics").expect("an answer").0, 200);
        container.kill();
    }
    container.spawn(&format!("{variable}\nKAFKA_OTTLA_HTTP_LISTENER=127.0.0.1:{}", container.http), &[]);
    let log = container.root.path().join("log");
    assert!(!wait_for_end(container.child.take().expect("it runs"), WAIT_MAX, "a collision", &log).success());
    assert!(container.log().contains("in use"));
}

#[test]
fn confluents_secrets_and_jaas_file_protect_a_listener() {
    let (mut container, authority) = (Container::new(), Authority::new("ours"));
    let ca = container.mount("etc/kafka/secrets/trust.pem", &authority.pem);
    container.mount("etc/kafka/secrets/keys.pem", authority.host(&["localhost"]).store());
    let jaas = "\u{feff}sasl_ssl.KafkaServer {\r\n org.apache.kafka.common.security.plain.PlainLoginModule required\r\n \
        user_dora=\"map; //\"\r\n // user_left=\"gone\"\r\n;\r\n};\r\n";
    let jaas =
        container.mount("jaas.conf", jaas.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>());
    let (open, port) = (container.port, free_port());
    container.start(&format!(
        "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:{open},SASL_SSL://localhost:{port}
         KAFKA_SASL_ENABLED_MECHANISMS=PLAIN
         KAFKA_SSL_KEYSTORE_FILENAME=keys.pem
         KAFKA_SSL_TRUSTSTORE_FILENAME=trust.pem
         KAFKA_OPTS=-Djava.security.auth.login.config={jaas} -Xss1m"
    ));
    let logs_in =
        |user, word| ottla(port, &format!("--ca {ca} --mechanism plain --user {user} topic list"), word);
    assert!(logs_in("dora", "map; //").is_some());
    assert!(logs_in("left", "gone").is_none());
}

#[test]
fn bitnamis_users_log_in_by_every_mechanism_over_its_certificates() {
    let (mut container, authority) = (Container::new(), Authority::new("ours"));
    let host = authority.host(&["localhost"]);
    let ca = container.mount("opt/bitnami/kafka/config/certs/kafka.truststore.pem", &authority.pem);
    container.mount("opt/bitnami/kafka/config/certs/kafka.keystore.pem", &host.certificate);
    container.mount("opt/bitnami/kafka/config/certs/kafka.keystore.key", &host.key);
    let (port, quorum) = (container.port, free_port());
    container.start(&format!(
        "KAFKA_CFG_NODE_ID=0
         KAFKA_CFG_PROCESS_ROLES=controller,broker
         KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@localhost:{quorum}
         KAFKA_CFG_LISTENERS=SASL_SSL://localhost:{port},CONTROLLER://localhost:{quorum}
         KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
         KAFKA_CFG_INTER_BROKER_LISTENER_NAME=SASL_SSL
         KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL=PLAIN
         KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=PLAIN
         KAFKA_CONTROLLER_USER=quorum
         KAFKA_CONTROLLER_PASSWORD=only-nodes
         KAFKA_CLIENT_LISTENER_NAME=SASL_SSL
         KAFKA_CLIENT_USERS=erik,fay
         KAFKA_CLIENT_PASSWORDS=red,g=r\"een]
         KAFKA_TLS_TYPE=PEM"
    ));
    let logs_in = |mechanism, user, word| {
        ottla(port, &format!("--ca {ca} --mechanism {mechanism} --user {user} topic list"), word).is_some()
    };
    for mechanism in ["plain", "scram-sha-256", "scram-sha-512"] {
        assert!(logs_in(mechanism, "fay", "g=r\"een]"), "{mechanism}");
    }
    for (user, word) in [("fay", "red"), ("user", "bitnami"), ("quorum", "only-nodes")] {
        assert!(!logs_in("plain", user, word), "{user}");
    }
}

#[test]
fn one_program_has_both_roles_and_initial_controllers_found_the_cluster() {
    let mut controllers = [(); 3].map(|()| Container::new());
    let addresses = controllers.each_ref().map(|controller| format!("127.0.0.1:{}", controller.port));
    let initial = (11..).zip(&addresses).map(|(id, at)| format!("{id}@{at}:JEXY6aqzQY-32P5TStza{id}"));
    let initial = initial.collect::<Vec<_>>().join(",");
    let common =
        format!("CLUSTER_ID=of-three\nKAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS={}", addresses.join(","));
    for ((id, controller), at) in (11..).zip(&mut controllers).zip(&addresses) {
        let own = format!(
            "{common}\nKAFKA_PROCESS_ROLES=controller\nKAFKA_NODE_ID={id}\nKAFKA_LISTENERS=CONTROLLER://{at}"
        );
        match id {
            11 => controller.spawn(&own, &["--initial-controllers", &initial]),
            _ => controller.spawn(&format!("{own}\nKAFKA_INITIAL_CONTROLLERS={initial}"), &[]),
        }
    }
    controllers.iter_mut().for_each(Container::wait_until_ready);
    let health = controllers[0].command("KAFKA_PROCESS_ROLES=controller").arg("health").output();
    assert!(health.expect("it starts").status.success());

    let broker = |id: i32| format!("{common}\nKAFKA_PROCESS_ROLES=broker\nKAFKA_NODE_ID={id}");
    let (mut first, mut second) = (Container::new(), Container::new());
    first.start(&format!("{}\nKAFKA_CREATE_TOPICS=copied:1:2", broker(1)));
    assert_eq!(metadata(first.port, "copied").cluster_id.as_deref(), Some("of-three"));
    second.spawn(&format!("{}\nCLUSTER_ID=elsewhere", broker(2)), &[]);
    let log = second.root.path().join("log");
    assert!(!wait_for_end(second.child.take().expect("it runs"), WAIT_MAX, "a stranger", &log).success());
    assert!(second.log().contains("is elsewhere, but the cluster has the id of-three"));
    second.start(&broker(2));
    let copied = wait_until(WAIT_MAX, "the topic", || {
        metadata(first.port, "copied").topics.remove(0).partitions.pop()
    });
    assert_eq!(copied.replica_nodes.len(), 2);
}
