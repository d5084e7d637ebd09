use std::path::PathBuf;

use ottla_transport::tls::{ClientAuth, Store};

use super::addresses;
use crate::config::{Listeners, Reader, SaslConfig, StaticSettings, TlsConfig, nodes, notices, sasl, tls};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// The file system of a container of our image.
struct Container(tempfile::TempDir);

/// What a node makes of its variables.
struct Node {
    settings: StaticSettings,
    listeners: Listeners,
}

impl Container {
    fn new() -> Container {
        Container(tempfile::tempdir().unwrap())
    }

    fn mount(&self, path: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, content).unwrap();
        path
    }

    /// `variables` are lines of `NAME=VALUE`, in which `ROOT` stands for the container's root.
    fn gather(&self, variables: &str) -> Result<StaticSettings, String> {
        let image = "OTTLA_IMAGE_ROOT=ROOT
            OTTLA_DEFAULT_LOG_DIR=ROOT/var/lib/ottla
            OTTLA_DEFAULT_LISTENERS=PLAINTEXT://0.0.0.0:9092";
        let all = format!("{image}\n{variables}").replace("=ROOT", &format!("={}", self.0.path().display()));
        outside(&all)
    }

    fn start(&self, variables: &str) -> Node {
        let settings = self.gather(variables).unwrap();
        assert_eq!(notices::of(&settings), [], "no variable is unknown");
        Node { listeners: addresses::read(&settings).expect("valid listeners"), settings }
    }

    fn assert_refused(&self, variables: &str, parts: &[&str]) {
        let text = self.gather(variables).err().unwrap_or_else(|| panic!("{variables} is accepted"));
        assert!(
            parts.iter().all(|part| text.contains(part)) && !text.contains("hush"),
            "{variables}: {text}"
        );
    }
}

fn outside(variables: &str) -> Result<StaticSettings, String> {
    let pairs = variables.lines().filter_map(|line| line.trim().split_once('='));
    StaticSettings::gather(None, pairs.map(|(name, value)| (name.into(), value.into())), &[])
        .map_err(|error| error.to_string())
}

impl Node {
    fn value(&self, key: &str) -> &str {
        self.settings.get(key).map_or("", |setting| &setting.value)
    }

    /// Where it listens, and what it tells clients.
    fn addresses(&self) -> [String; 2] {
        let served = self.listeners.clients.iter().chain(&self.listeners.controllers);
        let served: Vec<_> = served.map(ToString::to_string).collect();
        let told: Vec<_> = self.listeners.advertised.iter().map(ToString::to_string).collect();
        [served.join(","), told.join(",")]
    }

    fn sasl(&self) -> SaslConfig {
        let r = Reader::new(&self.settings).unwrap();
        sasl::read(&r, &self.listeners.clients, Some(&self.listeners.inter_broker)).unwrap()
    }

    fn users(&self, listener: &str) -> Vec<String> {
        self.sasl().listeners[listener]
            .plain_users
            .iter()
            .map(|(user, word)| format!("{user}:{word}"))
            .collect()
    }

    fn tls(&self) -> TlsConfig {
        tls::read(&Reader::new(&self.settings).unwrap(), &self.listeners).unwrap()
    }
}

#[test]
fn listeners_and_advertised_addresses_are_derived_from_each_other() {
    let cluster = "KAFKA_PROCESS_ROLES=broker\nKAFKA_CONTROLLER_QUORUM_VOTERS=7@c:1";
    let other_port = "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://db:9192";
    for (variables, served, told) in [
        ("", "PLAINTEXT://0.0.0.0:9092", "PLAINTEXT://localhost:9092"),
        (
            "KAFKA_ADVERTISED_LISTENERS=IN://db:29, OUT://[::1]:39
             KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=IN:PLAINTEXT,OUT:PLAINTEXT",
            "IN://0.0.0.0:29,OUT://0.0.0.0:39",
            "IN://db:29,OUT://[::1]:39",
        ),
        (
            other_port,
            "PLAINTEXT://0.0.0.0:9192,PUBLISHED://0.0.0.0:9092",
            "PLAINTEXT://db:9192,PUBLISHED://db:9192",
        ),
        (
            &format!("{other_port}\n{cluster}\nCLUSTER_ID=c"),
            "PLAINTEXT://0.0.0.0:9192",
            "PLAINTEXT://db:9192",
        ),
        (&format!("{other_port}\n{cluster}"), "PLAINTEXT://0.0.0.0:9092", "PLAINTEXT://db:9192"),
        (&format!("{other_port}\nKAFKA_LISTENERS=PLAINTEXT://:5"), "PLAINTEXT://:5", "PLAINTEXT://db:9192"),
        (
            "KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://db:9192",
            "PLAINTEXT://0.0.0.0:9092",
            "PLAINTEXT://db:9192",
        ),
        ("KAFKA_ADVERTISED_HOST_NAME=10.1.2.3", "PLAINTEXT://0.0.0.0:9092", "PLAINTEXT://10.1.2.3:9092"),
        ("KAFKA_ADVERTISED_HOST_NAME=db\nKAFKA_PORT=77", "PLAINTEXT://0.0.0.0:77", "PLAINTEXT://db:77"),
        (
            "KAFKA_ADVERTISED_HOST_NAME=db\nKAFKA_ADVERTISED_PORT=88\nKAFKA_PORT=tcp://10.0.0.1:9",
            "PLAINTEXT://0.0.0.0:9092",
            "PLAINTEXT://db:88",
        ),
        ("KAFKA_PORT=77", "PLAINTEXT://0.0.0.0:9092", "PLAINTEXT://localhost:9092"),
        ("KAFKA_PROCESS_ROLES=controller", "CONTROLLER://0.0.0.0:9093", ""),
    ] {
        assert_eq!(Container::new().start(variables).addresses(), [served, told], "{variables}");
    }
    assert_eq!(
        Container::new().start("ALLOW_PLAINTEXT_LISTENER=yes").value("advertised.listeners"),
        "PLAINTEXT://:9092"
    );
}

#[test]
fn outside_of_an_image_derived_listeners_are_only_for_this_machine() {
    let settings = outside("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://db:9092,SSL://db:9193").unwrap();
    assert_eq!(settings.get("listeners").unwrap().value, "PLAINTEXT://127.0.0.1:9092,SSL://127.0.0.1:9193");
    let tunnelled = outside("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:29192").unwrap();
    assert_eq!(tunnelled.get("listeners"), None);
    assert_eq!(outside("RACK_COMMAND=true").unwrap().iter().count(), 0);
}

const TWO_WITH_LOGINS: &str = "KAFKA_LISTENERS=IN://db:1,OUT://db:2
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=IN:SASL_PLAINTEXT,OUT:SASL_PLAINTEXT
    KAFKA_INTER_BROKER_LISTENER_NAME=IN
    KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL=PLAIN
    KAFKA_SASL_ENABLED_MECHANISMS=PLAIN";
const JAAS: &str = "KAFKA_OPTS=-Xms1g -Dword=w -Djava.security.auth.login.config=ROOT/jaas -Dother=1";

#[test]
fn a_jaas_file_gives_each_listener_its_users_however_it_was_saved() {
    let text = format!(
        "// nodes\nKafkaServer {{\n org.apache.kafka.common.security.scram.ScramLoginModule required username=\"s\" user_no=\"x\";\n\
         {PLAIN}\n username=\"n\" password=\"ä\\\"b\" user_n=\"ä\\\"b\";\n {PLAIN} user_n=\"later\" user_m=\"p${{word}}d\";\n}};\n\
         out.KafkaServer {{ {PLAIN} user_ida=\"i\" /* user_gone=\"g\" */; }};\n\
         Client {{ org.apache.zookeeper.server.auth.DigestLoginModule required user_zk=\"z\"; }};\n\n"
    );
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let wide: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let container = Container::new();
    for saved in [text.as_bytes(), windows.as_bytes(), &wide] {
        container.mount("jaas", saved);
        let node = container.start(&format!("{TWO_WITH_LOGINS}\n{JAAS}"));
        assert_eq!(node.users("IN"), ["m:pwd", "n:ä\"b"]);
        assert_eq!(node.users("OUT"), ["ida:i"]);
        assert_eq!(node.sasl().inter_broker.unwrap().password, "ä\"b");
    }
    let own = format!("KAFKA_LISTENER_NAME_OUT_PLAIN_SASL_JAAS_CONFIG={PLAIN} user_own=\"o\";");
    assert_eq!(container.start(&format!("{TWO_WITH_LOGINS}\n{JAAS}\n{own}")).users("OUT"), ["own:o"]);
}

#[test]
fn kerberos_is_configured_by_a_jaas_file_and_the_environment() {
    let container = Container::new();
    let entry =
        "com.sun.security.auth.module.Krb5LoginModule required keyTab=\"/${word}\" principal=\"kafka/db\";";
    container.mount("jaas", format!("KafkaServer {{ {entry} }};"));
    let read = |more: &str| {
        let listeners = "KAFKA_LISTENERS=PLAINTEXT://db:1,SASL_PLAINTEXT://db:2";
        let node = container.start(&format!("{listeners}\n{JAAS}\nKRB5_CONFIG=/a:/b\n{more}"));
        node.sasl().listeners["SASL_PLAINTEXT"].kerberos.clone().unwrap()
    };
    let config = read("KAFKA_SASL_KERBEROS_SERVICE_NAME=kafka");
    assert_eq!((config.keytab.to_str(), config.principal.as_str()), (Some("/w"), "kafka/db"));
    assert_eq!(config.environment.files, ["/a", "/b"].map(PathBuf::from));
    assert_eq!(config.rules, ["DEFAULT"]);
    assert_eq!(read("EXTRA_ARGS=-Djava.security.krb5.conf=/c").environment.files, [PathBuf::from("/c")]);
}

#[test]
fn a_jaas_file_that_cannot_be_followed_stops_the_start() {
    let (container, variables) = (Container::new(), format!("{TWO_WITH_LOGINS}\n{JAAS}"));
    container.assert_refused(&variables, &["KAFKA_OPTS: cannot read", "/jaas"]);
    for (text, part) in [
        (format!("KafkaServer {{\n{PLAIN} user_a=\"hush\"\n}};"), "jaas, line 3"),
        (format!("KafkaClient {{ {PLAIN} username=\"a\" password=\"hush\"; }};"), "section KafkaServer"),
        (
            format!("KafkaServer {{ {PLAIN} user_a=\"hush\"; com.example.Ldap required; }};"),
            "com.example.Ldap",
        ),
        (format!("KafkaServer {{ {PLAIN} user_a=\"${{hush}}\"; }};"), "user_a contains"),
    ] {
        container.mount("jaas", text);
        container.assert_refused(&variables, &[part]);
    }
}

const BITNAMI_LOGINS: &str = "KAFKA_CFG_PROCESS_ROLES=controller,broker
    KAFKA_CFG_LISTENERS=IN://db:1,OUT://db:2,CONTROLLER://db:3
    KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=IN:SASL_PLAINTEXT,OUT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT
    KAFKA_CFG_INTER_BROKER_LISTENER_NAME=IN
    KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=PLAIN
    KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL=PLAIN
    KAFKA_CLIENT_LISTENER_NAME=OUT
    KAFKA_ENABLE_KRAFT=yes";

#[test]
fn bitnamis_users_log_in_where_they_did() {
    let container = Container::new();
    container.mount("run/secrets/words", "\u{feff}a\"1;b]2\r\n");
    let node = container.start(&format!(
        "{BITNAMI_LOGINS}
         KAFKA_CLIENT_USERS=ann, ben
         KAFKA_CLIENT_PASSWORDS_FILE=ROOT/run/secrets/words
         KAFKA_INTER_BROKER_USER=peer
         KAFKA_INTER_BROKER_PASSWORD=p
         KAFKA_CONTROLLER_PASSWORD=c"
    ));
    assert_eq!(node.users("OUT"), ["ann:a\"1", "ben:b]2"]);
    assert_eq!(node.users("IN"), ["ann:a\"1", "ben:b]2", "peer:p"]);
    let nodes = nodes::read(&Reader::new(&node.settings).unwrap(), &node.listeners).unwrap();
    assert_eq!(nodes.users["CONTROLLER"].passwords, [("controller_user".to_owned(), "c".to_owned())].into());
    assert_eq!(node.value("ottla.first.users").split(';').count(), 4);
}

#[test]
fn bitnamis_default_passwords_let_nobody_in() {
    let container = Container::new();
    let with = |variables: &str| format!("{BITNAMI_LOGINS}\n{variables}");
    let alone = || container.start(&with("KAFKA_CLIENT_PASSWORDS=hush"));
    assert_eq!(alone().users("OUT"), ["user:hush"]);
    assert_ne!(alone().sasl().inter_broker, alone().sasl().inter_broker);
    let cluster = "KAFKA_CLIENT_PASSWORDS=hush\nKAFKA_CFG_CONTROLLER_QUORUM_VOTERS=1@a:1,2@b:1,3@c:1";
    for (variables, part) in [
        ("", "KAFKA_CLIENT_PASSWORDS: nobody can log in"),
        ("KAFKA_CLIENT_USERS=ann", "KAFKA_CLIENT_PASSWORDS: it is missing"),
        ("KAFKA_CLIENT_USERS=ann,ben\nKAFKA_CLIENT_PASSWORDS=hush", "1 passwords for 2 users"),
        ("KAFKA_CLIENT_PASSWORDS=hush\nKAFKA_INTER_BROKER_PASSWORD=hush2", "user has another password"),
        ("KAFKA_CLIENT_PASSWORDS_FILE=ROOT/none", "KAFKA_CLIENT_PASSWORDS_FILE: cannot read"),
        (cluster, "KAFKA_INTER_BROKER_PASSWORD: nodes need it"),
    ] {
        container.assert_refused(&with(variables), &[part]);
    }
}

#[test]
fn placeholders_in_the_variables_never_become_passwords() {
    let container = Container::new();
    let variables = format!(
        "{BITNAMI_LOGINS}\nKAFKA_CLIENT_USERS=a,b\nKAFKA_CLIENT_PASSWORDS=hush,${{env:WORD}}\nWORD=w"
    );
    container.assert_refused(&variables, &["KAFKA_CLIENT_PASSWORDS: ", "unknown provider env"]);
    let provider = "KAFKA_CONFIG_PROVIDERS=env
        KAFKA_CONFIG_PROVIDERS_ENV_CLASS=org.apache.kafka.common.config.provider.EnvVarConfigProvider";
    assert_eq!(container.start(&format!("{variables}\n{provider}")).users("OUT"), ["a:hush", "b:w"]);
}

#[test]
fn mounted_files_are_read_where_the_images_read_them() {
    for dir in ["mnt/shared/config", "opt/kafka/config", "bitnami/kafka/config", "opt/bitnami/kafka/config"] {
        let container = Container::new();
        container.mount(&format!("{dir}/server.properties"), "listeners=PLAINTEXT://db:4\nnum.partitions=6");
        let node = container.start("KAFKA_NUM_PARTITIONS=7");
        assert_eq!(
            [node.value("listeners"), node.value("num.partitions")],
            ["PLAINTEXT://db:4", "7"],
            "{dir}"
        );
    }
    let container = Container::new();
    let jaas = format!("KafkaServer {{ {PLAIN} username=\"n\" password=\"p\" user_n=\"p\"; }};");
    container.mount("opt/bitnami/kafka/config/kafka_jaas.conf", jaas);
    assert_eq!(container.start(BITNAMI_LOGINS).users("OUT"), ["n:p"]);
    let node =
        container.start(&format!("{BITNAMI_LOGINS}\nKAFKA_CLIENT_USERS=ann\nKAFKA_CLIENT_PASSWORDS=a"));
    assert_eq!(node.users("OUT"), ["n:p"]);
    assert!(node.value("ottla.first.users").contains("name=ann"));
}

const SECRETS: &str = "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://db:1,SSL://db:2
    KAFKA_SSL_KEYSTORE_FILENAME=keys.jks
    KAFKA_SSL_KEYSTORE_CREDENTIALS=store
    KAFKA_SSL_KEY_CREDENTIALS=key
    KAFKA_SSL_TRUSTSTORE_FILENAME=trust.jks
    KAFKA_SSL_TRUSTSTORE_CREDENTIALS=trust";

#[test]
fn stores_and_their_passwords_are_in_the_directory_of_secrets() {
    let container = Container::new();
    container.assert_refused(SECRETS, &["KAFKA_SSL_KEYSTORE_CREDENTIALS", "etc/kafka/secrets/store"]);
    let keys = container.mount("etc/kafka/secrets/keys.jks", "");
    container.mount("etc/kafka/secrets/store", "one\n");
    container.mount("etc/kafka/secrets/key", "\u{feff}two\r\n\r\n");
    let node = container.start(&format!("{SECRETS}\nKAFKA_SSL_KEYSTORE_LOCATION=/elsewhere"));
    let values =
        ["ssl.keystore.location", "ssl.keystore.password", "ssl.key.password"].map(|key| node.value(key));
    assert_eq!(values, [keys.to_str().unwrap(), "one", "two"]);
    assert_eq!(node.tls().listeners["SSL"].options.trust, None, "nobody is asked for a certificate");
    let mutual = format!("{SECRETS}\nKAFKA_SSL_CLIENT_AUTH=required");
    container.assert_refused(&mutual, &["KAFKA_SSL_TRUSTSTORE_CREDENTIALS"]);
    container.mount("etc/kafka/secrets/trust", "three");
    let node = container.start(&mutual);
    assert!(node.value("ssl.truststore.location").ends_with("etc/kafka/secrets/trust.jks"));
    assert_eq!(node.value("ssl.truststore.password"), "three");
}

#[test]
fn bitnamis_certificates_are_found_and_clients_need_one_by_default() {
    let container = Container::new();
    let listeners = "KAFKA_CFG_LISTENERS=PLAINTEXT://db:1,SSL://db:2\nKAFKA_CERTIFICATE_PASSWORD=hush";
    container.assert_refused(listeners, &["bitnami/kafka/config/certs/kafka.keystore.jks"]);
    let keys = container.mount("opt/bitnami/kafka/config/certs/kafka.keystore.jks", "");
    container.mount("opt/bitnami/kafka/config/certs/kafka.truststore.jks", "");
    let options =
        |more: &str| container.start(&format!("{listeners}\n{more}")).tls().listeners["SSL"].options.clone();
    assert!(options("").keys.unwrap().is_same_place(&Store::file(keys)));
    assert_eq!(container.start(listeners).value("ssl.keystore.password"), "hush");
    for (more, expected) in [
        ("", ClientAuth::Required),
        ("KAFKA_TLS_CLIENT_AUTH=none", ClientAuth::None),
        ("KAFKA_TLS_CLIENT_AUTH=none\nKAFKA_CFG_SSL_CLIENT_AUTH=required", ClientAuth::Required),
        (
            "KAFKA_TLS_SSL_CLIENT_AUTH=requested\nKAFKA_LISTENER_NAME_SSL_SSL_CLIENT_AUTH=required",
            ClientAuth::Required,
        ),
        ("KAFKA_TLS_CLIENT_AUTH=required\nKAFKA_CFG_SSL_CLIENT_AUTH=none", ClientAuth::Required),
        ("KAFKA_TLS_CLIENT_AUTH=none\nKAFKA_TLS_SSL_CLIENT_AUTH=requested", ClientAuth::Requested),
    ] {
        assert_eq!(options(more).client_auth, expected, "{more}");
    }
}

#[test]
fn what_is_not_followed_stops_the_start_by_name() {
    let container = Container::new();
    let tls = "KAFKA_LISTENERS=SSL://db:2,PLAINTEXT://db:1\nKAFKA_SSL_KEYSTORE_LOCATION=/keys";
    for (variable, beside) in [
        ("KAFKA_EXTRA_FLAGS=--override ssl.key.password=hush", ""),
        ("ALLOW_PLAINTEXT_LISTENER=no", ""),
        ("HOSTNAME_COMMAND=hostname", ""),
        ("PORT_COMMAND=echo 1", "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://db:_{PORT_COMMAND}"),
        ("BROKER_ID_COMMAND=echo 1", ""),
        ("RACK_COMMAND=echo a", ""),
        ("CUSTOM_INIT_SCRIPT=true", ""),
        ("KAFKA_INITIAL_CONTROLLERS=db:1", ""),
        ("KAFKA_TLS_TYPE=BCFKS", tls),
        ("KAFKA_TLS_INTER_BROKER_CLIENT_AUTH=required", tls),
        ("KAFKA_OPTS=-Dcom.sun.net.ssl.checkRevocation=true", tls),
        ("JAVA_TOOL_OPTIONS=-Djava.security.properties=/own", tls),
        ("EXTRA_ARGS=-Djavax.net.ssl.trustStore=/trust", tls),
    ] {
        let name = variable.split('=').next().unwrap();
        container.assert_refused(&format!("{variable}\n{beside}"), &[&format!("{name}: ")]);
    }
    container.start("HOSTNAME_COMMAND=hostname\nKAFKA_ADVERTISED_HOST_NAME=db");
    container.mount("docker-entrypoint-initdb.d/rights.sh", "");
    container.assert_refused("", &["docker-entrypoint-initdb.d"]);
}

#[test]
fn a_protection_without_a_listener_for_it_is_named() {
    let settings = Container::new()
        .gather(&format!("{JAAS}\nKAFKA_BROKER_USER=a\nKAFKA_SSL_KEYSTORE_FILENAME=k"))
        .unwrap();
    let named: Vec<_> = settings.noted().iter().filter_map(notices::Notice::key).collect();
    assert_eq!(named, ["KAFKA_SSL_KEYSTORE_FILENAME", "KAFKA_OPTS", "KAFKA_BROKER_USER"]);
}

#[test]
fn data_go_into_the_volume_of_another_image_unless_ours_has_some() {
    let container = Container::new();
    let dir = |mounted: &str| {
        container
            .mount("proc/self/mounts", format!("overlay / overlay rw 0 0\n/dev/vda {mounted} ext4 rw 0 0\n"));
        let dir = PathBuf::from(container.start("").value("log.dir"));
        dir.strip_prefix(container.0.path()).unwrap().display().to_string()
    };
    assert_eq!(dir("/bitnami/kafka/config/certs"), "var/lib/ottla");
    assert_eq!(dir("/bitnami"), "bitnami/kafka/data");
    assert_eq!(dir("/var/lib/kafka/data"), "var/lib/kafka/data");
    assert_eq!(container.start("KAFKA_LOG_DIR=/own").value("log.dir"), "/own");
    container.mount("var/lib/ottla/meta.properties", "");
    assert_eq!(dir("/kafka"), "var/lib/ottla");
}

#[test]
fn other_names_of_keys() {
    let initial = "KAFKA_INITIAL_CONTROLLERS=4@a:93:JEXY6aqzQY-32P5TStzaFg\nKAFKA_CFG_NODE_ID";
    for (variables, key, value) in [
        ("CLUSTER_ID=a", "ottla.cluster.id", "a"),
        ("CLUSTER_ID=\nKAFKA_KRAFT_CLUSTER_ID=b", "ottla.cluster.id", "b"),
        ("KAFKA_MAX_MESSAGE_BYTES=5000", "message.max.bytes", "5000"),
        ("KAFKA_CREATE_TOPICS=a:1:1,b:2:1", "ottla.create.topics", "a:1:1;b:2:1"),
        (
            "KAFKA_CREATE_TOPICS=a:1:1:compact,delete b\nKAFKA_CREATE_TOPICS_SEPARATOR= |",
            "ottla.create.topics",
            "a:1:1:compact,delete;b",
        ),
        (&format!("{initial}=4"), "controller.quorum.voters", "4@a:93"),
        (&format!("{initial}=5"), "controller.quorum.bootstrap.servers", "a:93"),
    ] {
        assert_eq!(Container::new().start(variables).value(key), value, "{variables}");
    }
}

#[test]
fn java_can_be_told_to_leave_out_ipv6() {
    for host in ["", "0.0.0.0"] {
        for (prefers, address) in [("true", "0.0.0.0:7"), ("false", "[::]:7")] {
            let node = Container::new().start(&format!(
                "KAFKA_LISTENERS=PLAINTEXT://{host}:7
                 KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://db:7
                 KAFKA_OPTS=-Djava.net.preferIPv4Stack={prefers}"
            ));
            assert_eq!(node.listeners.clients[0].address().unwrap().to_string(), address);
        }
    }
}

#[test]
fn options_for_other_programs_do_not_stop_the_start() {
    let tls = "KAFKA_LISTENERS=SSL://db:2,PLAINTEXT://db:1\nKAFKA_SSL_KEYSTORE_LOCATION=/keys";
    let missing = "KAFKA_OPTS=-Djava.security.auth.login.config=/no/such/jaas";
    let own = |name| format!("KAFKA_LISTENER_NAME_{name}_PLAIN_SASL_JAAS_CONFIG={PLAIN} user_a=\"b\";");
    for variables in [
        format!("{tls}\nJAVA_TOOL_OPTIONS=-Djava.security.properties=/own"),
        format!("{tls}\nJDK_JAVA_OPTIONS=-Djdk.tls.server.protocols=TLSv1.3"),
        format!("{tls}\nKAFKA_OPTS=-Djavax.net.ssl.trustStore=/t\nKAFKA_SSL_TRUSTSTORE_CERTIFICATES=pem"),
        format!("{TWO_WITH_LOGINS}\n{missing}\n{}\n{}", own("IN"), own("OUT")),
        format!("{}\n{missing}", TWO_WITH_LOGINS.replace("=PLAIN", "=SCRAM-SHA-512")),
    ] {
        assert!(addresses::served(&outside(&variables).unwrap()).is_some(), "{variables}");
    }
}

#[test]
fn conventions_see_what_listeners_mean_and_are_resolved_once() {
    let container = Container::new();
    container.mount("jaas", format!("KafkaServer {{ {PLAIN} user_a=\"b\"; }};"));
    let keys = container.mount("etc/kafka/secrets/keys.jks", "");
    container.mount("etc/kafka/secrets/store", "${env:ID}");
    for listeners in ["\"SASL_SSL://db:2,PLAINTEXT://db:1\" # both", "${env:BOTH}"] {
        let variables = format!(
            "KAFKA_CONFIG_PROVIDERS=env
             KAFKA_CONFIG_PROVIDERS_ENV_CLASS=org.apache.kafka.common.config.provider.EnvVarConfigProvider
             BOTH=SASL_SSL://db:2,PLAINTEXT://db:1
             ID=${{env:BOTH}}
             CLUSTER_ID=${{env:ID}}
             KAFKA_LISTENERS={listeners}
             KAFKA_ADVERTISED_LISTENERS={listeners}
             KAFKA_SSL_KEYSTORE_LOCATION=/elsewhere
             KAFKA_SSL_KEYSTORE_FILENAME=keys.jks
             KAFKA_SSL_KEYSTORE_CREDENTIALS=store
             {JAAS}"
        );
        let settings = container.gather(&variables).unwrap();
        let value = |key| settings.get(key).unwrap().value.as_str();
        assert!(value("listener.name.sasl_ssl.plain.sasl.jaas.config").contains("user_a"));
        assert_eq!(value("ssl.keystore.location"), keys.to_str().unwrap());
        assert_eq!([value("ssl.keystore.password"), value("ottla.cluster.id")], ["${env:ID}", "${env:BOTH}"]);
        let protection = "EXTRA_ARGS=-Djdk.tls.server.protocols=TLSv1.3";
        container.assert_refused(&format!("{variables}\n{protection}"), &["EXTRA_ARGS: "]);
    }
}

#[test]
fn the_default_port_for_http_gives_way_to_a_listener() {
    let container = Container::new();
    let http = |settings: Result<StaticSettings, String>| {
        let settings = settings.unwrap();
        let address = crate::config::http_listener(&Reader::new(&settings).unwrap()).unwrap().address;
        (address.map(|it| it.to_string()).unwrap_or_default(), notices::of(&settings).len())
    };
    let image = "OTTLA_IMAGE_HTTP_LISTENERS=0.0.0.0:9095,0.0.0.0:9195";
    let inside = |variables: &str| http(container.gather(&format!("{image}\n{variables}")));
    let (usual, moved) = (("[::]:9095".to_owned(), 0), ("[::]:9195".to_owned(), 1));
    let taken = "KAFKA_LISTENERS=PLAINTEXT://kafka:9095";
    assert_eq!(inside(""), usual);
    assert_eq!(inside("KAFKA_OPTS=-Djava.net.preferIPv4Stack=true").0, "0.0.0.0:9095");
    assert_eq!(inside(taken), moved);
    assert_eq!(inside("KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9095"), moved);
    assert_eq!(inside("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9095"), moved);
    assert_eq!(inside(&format!("{taken}\nKAFKA_OTTLA_HTTP_LISTENER=0.0.0.0:9095")), usual);
    assert_eq!(inside("KAFKA_OTTLA_HTTP_LISTENER="), (String::new(), 0));
    container.mount("opt/kafka/config/server.properties", "ottla.http.listener=127.0.0.1:80");
    assert_eq!((inside(""), inside(taken)), (usual.clone(), moved));
    container.mount("opt/kafka/config/server.properties", "ottla.http.listener=0.0.0.0:9095");
    assert_eq!(inside(taken), usual);

    for (host, port) in [("", 9195), ("localhost", 9195), ("[::]", 9195), ("192.0.2.1", 9095)] {
        let (address, _) = http(outside(&format!("KAFKA_LISTENERS=PLAINTEXT://{host}:9095")));
        assert_eq!(address, format!("127.0.0.1:{port}"), "{host}");
    }
}
