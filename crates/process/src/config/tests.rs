//! Tests of notices and secrets. Values and sources are tested with the broker's configuration.

use ottla_cluster::config::ConfigMap;
use ottla_protocol::settings::properties;
use ottla_transport::tls::{ClientAuth, TlsVersion};

use super::notices::{self, Notice};
use super::*;

fn notices_of(file: &str) -> Vec<Notice> {
    let mut settings = StaticSettings::default();
    for entry in properties::parse(file).unwrap() {
        settings.set(&entry.key, &entry.value, Source::Override);
    }
    notices::of(&settings)
}

#[test]
fn odd_settings_are_noticed() {
    let unknown = |key: &str, meant: Option<&str>| Notice::Unknown {
        key: key.to_owned(),
        origin: "--override".to_owned(),
        meant: meant.map(str::to_owned),
    };
    assert_eq!(notices_of("num.partitons=3"), [unknown("num.partitons", Some("num.partitions"))]);
    assert_eq!(notices_of("retention.ms=3"), [unknown("retention.ms", Some("log.retention.ms"))]);
    assert_eq!(notices_of("zookeeper.connect=x"), [unknown("zookeeper.connect", None)]);
    let unprotected =
        |key: &str| Notice::Unprotected { key: key.to_owned(), origin: "--override".to_owned() };
    assert_eq!(notices_of("delegation.token.secret.key=X"), [unprotected("delegation.token.secret.key")]);
    assert_eq!(notices_of("authorizer.of.mine=X"), [unprotected("authorizer.of.mine")]);
    assert_eq!(notices_of("authorizer.class.name=X\nsuper.users=User:x"), []);
    let quickstart = "num.network.threads=4\nnum.io.threads=8\nlog.dirs=/x\nnum.partitions=1";
    assert_eq!(notices_of(quickstart), [Notice::NotUsed { keys: vec!["num.network.threads".to_owned()] }]);
    assert_eq!(notices_of("log.dirs=/x"), []);
}

#[test]
fn classes_that_would_protect_something_prevent_the_start() {
    for key in [
        "create.topic.policy.class.name",
        "create.topic.policy.class",
        "alter.config.policy.class.name",
        "principal.builder.class",
        "listener.name.ssl.ssl.engine.factory.class",
        "listener.name.sasl_ssl.plain.sasl.server.callback.handler.class",
    ] {
        let refusal = notices::refusal(&notices_of(&format!("{key}=our.Class")));
        assert!(refusal.is_some_and(|text| text.starts_with(key)), "{key}");
    }
    for harmless in [
        "create.topic.policy.class.name=",
        "principal.builder.class=org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
        "ssl.trustmanager.algorithm=SunX509",
        "ssl.secure.random.implementation=SHA1PRNG",
        "metric.reporters=our.Reporter",
        "listener.name.absent.principal.builder.class=our.Class",
    ] {
        assert_eq!(notices::refusal(&notices_of(harmless)), None);
    }
}

#[test]
fn a_misspelled_security_setting_is_refused_unless_it_would_change_nothing() {
    for (file, is_refused) in [
        ("ssl.truststore.filename=ca", true),
        ("ssl.trustore.path=/ca", true),
        ("ssl.ca.location=/ca", true),
        ("ssl.truststore.filename=ca\nssl.truststore.location=/ca", false),
        ("zookeeper.ssl.truststore.location=/ca", false),
        ("confluent.metrics.reporter.ssl.truststore.location=/ca", false),
        ("listener.name.ssl.ssl.truststore.file=/a\nssl.truststore.location=/b", true),
        ("listener.name.ssl.ssl.truststore.locaton=/a\nssl.truststore.location=/b", true),
        ("listener.name.ssl.ssl.truststore.locaton=/a\nssl.truststore.location=/a", false),
        ("listener.name.sasl.ssl.sasl.enabled.mechanisms=PLAIN\nsasl.enabled.mechanisms=PLAIN,GSSAPI", true),
        ("listener.name.sasl.ssl.sasl.enabled.mechanisms=PLAIN\nsasl.enabled.mechanisms=PLAIN", false),
        ("listener.name.sasl.ssl.ssl.client.auth=required\nssl.client.auth=required", true),
    ] {
        let notices = notices_of(&format!("ssl.keystore.location=/keys\n{file}"));
        assert_eq!(notices::refusal(&notices).is_some(), is_refused, "{file}");
    }
    assert_eq!(notices::refusal(&notices_of("ssl.ca.location=/ca")), None, "the node has no TLS");
}

#[test]
fn an_error_hides_the_password_in_a_url() {
    let (key, url) = ("ottla.remote.storage", "s3://ann:geheim@bucket");
    let settings = StaticSettings::gather(None, [], &[format!("{key}={url}")]).unwrap();
    let text = Reader::new(&settings).unwrap().bad(key, format!("{url} is invalid"), "advice").to_string();
    assert!(text.contains("s3://[hidden]@bucket") && !text.contains("geheim"), "{text}");
}

#[test]
fn a_login_in_a_variable_may_have_the_escapes_of_a_file() {
    let escaped = "M required \\\n  user_ann=\"${env:WORD}\";\n";
    let variables = [
        ("KAFKA_CONFIG_PROVIDERS", "env"),
        ("KAFKA_CONFIG_PROVIDERS_ENV_CLASS", "org.apache.kafka.common.config.provider.EnvVarConfigProvider"),
        ("WORD", r"a\\b"),
        ("LOGIN", r#"M required user_ann=\"c\";"#),
        ("KAFKA_LISTENER_NAME_A_PLAIN_SASL_JAAS_CONFIG", escaped),
        ("KAFKA_CFG_LISTENER_NAME_B_PLAIN_SASL_JAAS_CONFIG", escaped),
        ("KAFKA_LISTENER_NAME_C_PLAIN_SASL_JAAS_CONFIG", "${env:LOGIN}"),
        ("KAFKA_LISTENER_NAME_D_PLAIN_SASL_JAAS_CONFIG", r#"M required user_ann="d\\n";"#),
    ];
    let settings =
        StaticSettings::gather(None, variables.map(|(name, value)| (name.into(), value.into())), &[]);
    let settings = settings.unwrap();
    let password =
        |listener| sasl::plain_users(&Reader::new(&settings).unwrap(), listener).unwrap()["ann"].clone();
    assert_eq!(["A", "B", "C", "D"].map(password), [r"a\b", r"a\b", "c", r"d\n"]);
}

#[test]
fn an_error_names_the_unknown_keys_that_may_explain_it() {
    let mut settings = StaticSettings::default();
    for key in ["advertized.listeners", "key.of.mine", "listeners"] {
        settings.set(key, "PLAINTEXT://db1:9092", Source::Override);
    }
    let error = Reader::new(&settings).unwrap().bad("listeners", "reason", "set advertised.listeners");
    assert_eq!(
        notices::explained(&error, &notices::of(&settings)),
        "listeners=PLAINTEXT://db1:9092 (--override): reason; set advertised.listeners; unknown settings are ignored: \
         advertized.listeners (--override; did you mean advertised.listeners?), key.of.mine (--override)"
    );
    let known = StaticSettings::default();
    assert_eq!(notices::explained(&error, &notices::of(&known)), error.to_string());
}

#[test]
fn an_images_defaults_rank_below_the_file_the_environment_and_the_command_line() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("server.properties");
    std::fs::write(&file, "b=file\nc=file\nd=file\ne=file\n").unwrap();
    let environment = [
        ("OTTLA_DEFAULT_A", "image"),
        ("OTTLA_DEFAULT_B", "image"),
        ("OTTLA_DEFAULT_C", "image"),
        ("OTTLA_DEFAULT_D", "image"),
        ("KAFKA_C", "environment"),
        ("KAFKA_D", "environment"),
        ("KAFKA_CFG_C", "Bitnami's"),
        ("KAFKA_CFG_E", "Bitnami's"),
    ];
    let environment = environment.map(|(name, value)| (name.into(), value.into()));
    let settings = StaticSettings::gather(Some(&file), environment, &["d=override".to_owned()]).unwrap();
    let values: Vec<_> = settings.iter().map(|(key, setting)| (key, setting.value.as_str())).collect();
    let expected =
        [("a", "image"), ("b", "file"), ("c", "environment"), ("d", "override"), ("e", "Bitnami's")];
    assert_eq!(values, expected);
}

#[test]
fn secrets_do_not_reach_an_error() {
    for key in [
        "ssl.key.password",
        "listener.name.x.ssl.key.password",
        "listener.name.x.plain.sasl.jaas.config",
        "listener.name.my.own.net.plain.sasl.jaas.config",
    ] {
        let mut settings = StaticSettings::default();
        settings.set(key, "geheim", Source::Override);
        let reader = Reader::new(&settings).unwrap();
        let text = reader.bad(key, "reason", "advice").to_string();
        assert!(text.contains("[hidden]") && !text.contains("geheim"), "{text}");
    }
}

#[test]
fn logins_are_noticed_only_where_they_do_nothing() {
    assert_eq!(
        notices_of(
            "sasl.enabled.mechanisms=PLAIN\nlistener.name.sasl_ssl.plain.sasl.jaas.config=M required;"
        ),
        []
    );
    let unprotected =
        |key: &str| Notice::Unprotected { key: key.to_owned(), origin: "--override".to_owned() };
    assert_eq!(notices_of("listener.name.ssl.ssl.keystore.location=/x\nssl.keystore.type=PEM"), []);
    let key = "listener.name.sasl_ssl.sasl.login.class";
    assert_eq!(notices_of(&format!("{key}=/x")), [unprotected(key)]);
}

#[test]
fn a_listener_with_logins_says_what_it_lacks() {
    let read = |more: &[(&str, &str)]| {
        let mut settings = StaticSettings::default();
        settings.set("listeners", "SASL_PLAINTEXT://:9092,PLAINTEXT://:9093", Source::Override);
        for (key, value) in more {
            settings.set(key, value, Source::Override);
        }
        let reader = Reader::new(&settings).unwrap();
        let roles = Roles { broker: true, controller: true };
        let listeners = listeners::read(&reader, roles).unwrap();
        sasl::read(&reader, &listeners.clients, Some(&listeners.inter_broker))
            .map_err(|error| error.to_string())
    };
    let users = "listener.name.sasl_plaintext.plain.sasl.jaas.config";
    let fails = |more: &[(&str, &str)], word: &str| {
        let text = read(more).unwrap_err();
        assert!(text.contains(word) && !text.contains("geheim"), "{text}");
    };
    fails(&[], "requires the options keyTab and principal");
    fails(&[("sasl.enabled.mechanisms", "NTLM")], "NTLM is not supported");
    fails(&[("sasl.enabled.mechanisms", "PLAIN")], "there are no users");
    fails(&[("sasl.enabled.mechanisms", "PLAIN"), (users, "M required user_a=geheim")], "semicolon");
    let scram = [("sasl.enabled.mechanisms", "SCRAM-SHA-256")];
    assert!(read(&scram).unwrap().inter_broker.is_none(), "brokers use the open listener");
    let among = [scram[0], ("inter.broker.listener.name", "SASL_PLAINTEXT")];
    let key = "sasl.mechanism.inter.broker.protocol";
    for mechanism in ["GSSAPI", "SCRAM-SHA-256", "OAUTHBEARER", "PLAIN"] {
        fails(&[among[0], among[1], (key, mechanism)], "brokers log in to each other by PLAIN");
    }
    let among = [("sasl.enabled.mechanisms", "SCRAM-SHA-256,PLAIN"), among[1], (key, "PLAIN")];
    let login = |text| [among[0], among[1], among[2], (users, text)];
    fails(&login("M required user_b=geheim;"), "there is no user with which brokers log in");
    let config = read(&login("M required username=b password=geheim user_b=geheim;")).unwrap();
    assert_eq!(config.inter_broker.as_ref().unwrap().user, "b");
    assert!(!format!("{config:?}").contains("geheim"));
}

/// TLS settings and node logins of a broker with these settings.
fn secured(settings: &[(&str, &str)]) -> Result<(TlsConfig, NodesConfig), String> {
    let mut given = StaticSettings::default();
    for (key, value) in settings {
        given.set(key, value, Source::Override);
    }
    let reader = Reader::new(&given).map_err(|error| error.to_string())?;
    let listeners = listeners::read(&reader, Roles { broker: true, controller: true });
    let listeners = listeners.map_err(|error| error.to_string())?;
    let tls = tls::read(&reader, &listeners).map_err(|error| error.to_string())?;
    Ok((tls, nodes::read(&reader, &listeners).map_err(|error| error.to_string())?))
}

const LISTENERS: (&str, &str) = ("listeners", "PLAINTEXT://:1,SSL://:2,SASL_SSL://:3,CONTROLLER://:4");
const CONTROLLER: (&str, &str) = ("controller.listener.names", "CONTROLLER");
const KEYS: (&str, &str) = ("ssl.keystore.location", "/keys.pem");
const TRUST: (&str, &str) = ("ssl.truststore.location", "/trust.pem");

#[test]
fn tls_is_set_for_all_listeners_or_for_one() {
    let (tls, _) = secured(&[LISTENERS, CONTROLLER, KEYS]).unwrap();
    assert_eq!(tls.listeners.keys().collect::<Vec<_>>(), ["SASL_SSL", "SSL"]);
    assert!(tls.inter_broker.is_none() && tls.controllers.is_none(), "these connections are not encrypted");
    let (tls, _) = secured(&[
        LISTENERS,
        CONTROLLER,
        KEYS,
        TRUST,
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL,CONTROLLER:SSL"),
        ("security.inter.broker.protocol", "SSL"),
        ("ssl.client.auth", "requested"),
        ("listener.name.controller.ssl.client.auth", "required"),
        ("listener.name.ssl.ssl.enabled.protocols", "TLSv1.3"),
        ("listener.name.ssl.ssl.principal.mapping.rules", "RULE:^CN=(.*)$/$1/"),
    ])
    .unwrap();
    let auth = |name: &str| tls.listeners[name].options.client_auth;
    assert_eq!(auth("SSL"), ClientAuth::Requested);
    assert_eq!(auth("SASL_SSL"), ClientAuth::None, "clients log in on this listener");
    assert_eq!(auth("CONTROLLER"), ClientAuth::Required);
    let name = |listener: &str| tls.listeners[listener].principals.as_ref().unwrap().apply("CN=a");
    assert_eq!((name("SSL").as_deref(), name("CONTROLLER").as_deref()), (Some("a"), Some("CN=a")));
    assert_eq!(tls.inter_broker.unwrap().versions, [TlsVersion::V1_3]);
    assert_eq!(tls.controllers.unwrap().versions.len(), 2);
}

#[test]
fn nodes_log_in_by_plain_alone() {
    let map = (
        "listener.security.protocol.map",
        "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL,CONTROLLER:SASL_SSL",
    );
    let plain = ("sasl.mechanism.controller.protocol", "PLAIN");
    let key = "listener.name.controller.plain.sasl.jaas.config";
    let login = (key, "M required username=node password=geheim user_admin=auch;");
    let (_, nodes) = secured(&[
        LISTENERS,
        CONTROLLER,
        KEYS,
        map,
        plain,
        login,
        ("super.users", "User:CN=a,O=b;User:admin"),
    ])
    .unwrap();
    let users = &nodes.users["CONTROLLER"];
    assert_eq!((users.node.as_str(), users.passwords.len()), ("node", 2));
    assert_eq!((nodes.login.as_ref().unwrap().user.as_str(), nodes.super_users.len()), ("node", 2));
    assert!(!format!("{nodes:?}").contains("geheim") && !format!("{nodes:?}").contains("auch"));
    for (more, part) in [
        (&[login][..], "nodes log in by PLAIN on CONTROLLER"),
        (&[plain], "there is no user with which nodes log in"),
        (&[plain, login, ("super.users", "admin")], "\"admin\" is not a principal"),
    ] {
        let text = secured(&[&[LISTENERS, CONTROLLER, KEYS, map], more].concat()).unwrap_err();
        assert!(text.contains(part) && !text.contains("geheim"), "{text}");
    }
}

#[test]
fn each_node_principal_is_one_authenticated_user() {
    let read = |value| secured(&[LISTENERS, CONTROLLER, KEYS, ("ottla.node.principals", value)]);
    let (_, nodes) = read("User:old; User:CN=new,O=a;").unwrap();
    let listed = ["User:old", "User:CN=new,O=a", "old", "User:CN=new"].map(|it| nodes.lists(it));
    assert_eq!(listed, [true, true, false, false]);
    for value in ["User:*", "User:old;User:ANONYMOUS", "Group:nodes", "user:old", "User:", "old"] {
        let text = read(value).unwrap_err();
        assert!(text.contains("is not the principal of one authenticated user"), "{text}");
    }
}

#[test]
fn an_authorizer_wants_controller_listeners_that_know_who_asks() {
    let class = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    let text = secured(&[LISTENERS, CONTROLLER, KEYS, class, ("super.users", "User:admin")]).unwrap_err();
    assert!(text.contains("it cannot be enforced on CONTROLLER"), "{text}");
    secured(&[LISTENERS, CONTROLLER, KEYS, class, ("super.users", "User:ANONYMOUS")]).unwrap();
    let map = "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL,CONTROLLER:SSL";
    secured(&[LISTENERS, CONTROLLER, KEYS, TRUST, class, ("listener.security.protocol.map", map)]).unwrap();
}

#[test]
fn a_listener_with_tls_says_what_it_lacks() {
    let map =
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL,CONTROLLER:SSL");
    for (settings, part) in [
        (&[LISTENERS, CONTROLLER][..], "has no key store"),
        (
            &[LISTENERS, CONTROLLER, KEYS, ("ssl.client.auth", "required")],
            "has no trust store to verify them",
        ),
        (&[LISTENERS, CONTROLLER, KEYS, map], "the listener CONTROLLER asks for certificates"),
        (
            &[LISTENERS, CONTROLLER, KEYS, TRUST, map, ("ssl.client.auth", "none")],
            "only nodes may use CONTROLLER",
        ),
        (&[LISTENERS, CONTROLLER, KEYS, ("ssl.keystore.type", "BCFKS")], "use PEM or PKCS12"),
        (
            &[LISTENERS, CONTROLLER, KEYS, ("ssl.principal.mapping.rules", "RULE:x")],
            "neither DEFAULT nor RULE",
        ),
    ] {
        let text = secured(settings).unwrap_err();
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn a_listener_in_the_clear_for_everybody_is_known() {
    let open = |listener: &str| {
        let mut given = StaticSettings::default();
        given.set("listeners", listener, Source::Override);
        given.set("advertised.listeners", "PLAINTEXT://h:1", Source::Override);
        given.set(KEYS.0, KEYS.1, Source::Override);
        let roles = Roles { broker: true, controller: true };
        listeners::read(&Reader::new(&given).unwrap(), roles).unwrap().clients[0].is_open_to_all()
    };
    assert!(open("PLAINTEXT://:1") && open("PLAINTEXT://0.0.0.0:1") && open("PLAINTEXT://[::]:1"));
    assert!(
        !open("PLAINTEXT://127.0.0.1:1") && !open("PLAINTEXT://localhost:1") && !open("PLAINTEXT://[::1]:1")
    );
}

#[test]
fn a_name_with_addresses_of_both_kinds_is_listened_on_by_ipv4() {
    let preferred = |addresses: &[&str]| {
        let addresses = addresses.iter().map(|address| address.parse::<SocketAddr>().unwrap());
        listeners::preferred_address(addresses).map(|address| address.to_string())
    };
    assert_eq!(preferred(&["[::1]:1", "127.0.0.1:1", "127.0.0.2:1"]).as_deref(), Some("127.0.0.1:1"));
    assert_eq!(preferred(&["[::1]:1", "[::2]:1"]).as_deref(), Some("[::1]:1"));
    assert_eq!(preferred(&[]), None);
}

/// The listeners of a broker that was started with the settings `started`, while `set` is set at run time.
fn changed_from(started: &[(&str, &str)], set: &[(&str, &str)]) -> Result<Listeners, String> {
    let mut given = StaticSettings::default();
    for (key, value) in started {
        given.set(key, value, Source::Override);
    }
    let set: ConfigMap = set.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let roles = Roles { broker: true, controller: true };
    listeners::changed(&given, &set, roles).map_err(|error| error.to_string())
}

/// The listeners of a broker and their advertised addresses, while these values are set at run time. It was started with a listener for
/// brokers, two for clients of which one is advertised, and one for coordinators.
fn changed(set: &[(&str, &str)]) -> Result<(String, String), String> {
    let started = [
        ("listeners", "IN://:1,OUT://:2,QUIET://:3,CONTROLLER://:4"),
        ("advertised.listeners", "IN://db1:1,OUT://db1.example:2"),
        ("listener.security.protocol.map", "IN:PLAINTEXT,OUT:PLAINTEXT,QUIET:PLAINTEXT,NEW:PLAINTEXT"),
        ("inter.broker.listener.name", "IN"),
        CONTROLLER,
    ];
    let read = changed_from(&started, set)?;
    assert_eq!((read.inter_broker.as_str(), read.controllers.len()), ("IN", 1));
    Ok((joined(&read.clients), joined(&read.advertised)))
}

fn joined(items: &[impl ToString]) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

#[test]
fn listeners_come_go_and_move_while_a_broker_runs() {
    for (set, clients, advertised) in [
        (None, "IN://:1,OUT://:2,QUIET://:3", "IN://db1:1,OUT://db1.example:2"),
        (
            Some("NEW://0.0.0.0:5,CONTROLLER://:4,IN://:1,OUT://:2,QUIET://:3"),
            "NEW://0.0.0.0:5,IN://:1,OUT://:2,QUIET://:3",
            "NEW://db1:5,IN://db1:1,OUT://db1.example:2",
        ),
        (Some("IN://:1,OUT://:6,CONTROLLER://:4"), "IN://:1,OUT://:6", "IN://db1:1,OUT://db1.example:6"),
        (
            Some("IN://:1,NEW://10.0.0.1:2,CONTROLLER://:4"),
            "IN://:1,NEW://10.0.0.1:2",
            "IN://db1:1,NEW://10.0.0.1:2",
        ),
    ] {
        let set: Vec<_> = set.map(|value| ("listeners", value)).into_iter().collect();
        assert_eq!(changed(&set), Ok((clients.to_owned(), advertised.to_owned())));
    }
}

/// Starts like with the defaults, where other machines cannot reach any listener.
#[test]
fn a_broker_that_began_alone_is_found_by_others() {
    let found = |started: &[(&str, &str)], set: &[(&str, &str)]| {
        let read = changed_from(started, set)?;
        assert_eq!(read.controllers.len(), 1);
        Ok::<_, String>((joined(&read.advertised), joined(&read.advertised_controllers)))
    };
    let told = |brokers: &str, coordinators: &str| Ok((brokers.to_owned(), coordinators.to_owned()));
    let near = ("listeners", "PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093");
    let far = ("listeners", "PLAINTEXT://0.0.0.0:9092,CONTROLLER://0.0.0.0:9093");
    let advertised = ("advertised.listeners", "PLAINTEXT://db1:9092");
    let by_ssl = ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL");
    assert_eq!(found(&[], &[near]), told("PLAINTEXT://127.0.0.1:9092", "CONTROLLER://127.0.0.1:9093"));
    assert_eq!(found(&[], &[far, advertised]), told("PLAINTEXT://db1:9092", "CONTROLLER://db1:9093"));
    assert_eq!(found(&[advertised], &[far]), told("PLAINTEXT://db1:9092", "CONTROLLER://db1:9093"));
    let refused = found(&[by_ssl], &[near, (by_ssl.0, "PLAINTEXT:PLAINTEXT")]);
    assert!(refused.unwrap_err().contains("nodes connect to CONTROLLER with SSL"));
    let two = ("listeners", "PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093,MORE://127.0.0.1:9094");
    let refused = found(&[near, ("controller.listener.names", "CONTROLLER,MORE")], &[two]);
    assert!(refused.unwrap_err().contains("MORE://127.0.0.1:9094 would be a controller listener"));

    let by_machine =
        found(&[("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"), advertised], &[]).unwrap();
    assert!(!by_machine.1.contains("db1"), "db1 is only for clients: {by_machine:?}");

    let read = |set: &[(&str, &str)]| changed_from(&[], set).unwrap();
    assert!(!read(&[]).is_found_as(&read(&[near])) && !read(&[near]).is_found_as(&read(&[far, advertised])));
    let more = "PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093,SSL://127.0.0.1:9094";
    assert!(read(&[near]).is_found_as(&read(&[("listeners", more)])), "the SSL listener is for clients");
}

#[test]
fn what_cannot_be_listened_on_at_run_time_is_told() {
    const REST: &str = "IN://:1,CONTROLLER://:4";
    for (added, part) in [
        ("NEW", "NEW has no ://"),
        ("NEW://:x", "x in NEW://:x is not a port"),
        ("NEW://:5,NEW://:6", "the name NEW is used twice"),
        ("NEW://:5,OUT://:5", "NEW and OUT have the same port 5"),
        ("OTHER://:5", "the listener name OTHER has no security protocol"),
    ] {
        let listeners = format!("{REST},{added}");
        let text = changed(&[("listeners", listeners.as_str())]).unwrap_err();
        assert!(text.contains(part) && text.contains("(set at run time)"), "{text}");
    }
    for (listeners, lost) in [
        ("OUT://:2,CONTROLLER://:4", "IN://:1 with PLAINTEXT"),
        ("IN://:9,CONTROLLER://:4", "IN://:1 with PLAINTEXT"),
        ("IN://:1", "CONTROLLER://:4 with PLAINTEXT"),
    ] {
        let text = changed(&[("listeners", listeners)]).unwrap_err();
        assert!(text.contains(&format!("brokers or coordinators connect to each other at {lost}")), "{text}");
    }
    let map = "IN:SSL,OUT:PLAINTEXT,QUIET:PLAINTEXT";
    let text = changed(&[("listener.security.protocol.map", map)]).unwrap_err();
    assert!(text.contains("at IN://:1 with PLAINTEXT"), "{text}");
    let text = changed(&[("listener.security.protocol.map", "IN:MAGIC")]).unwrap_err();
    assert!(text.contains("MAGIC is not a security protocol"), "{text}");
}
