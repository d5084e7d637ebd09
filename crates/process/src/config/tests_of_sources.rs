//! Tests of what becomes of given settings: placeholders, values as people type them, and misspelled names.

use std::path::Path;

use tempfile::TempDir;

use super::notices::{self, Notice};
use super::{Reader, StaticSettings};

const PROVIDERS: &str = "config.providers=vars, secrets,mounted,vault
config.providers.vars.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.secrets.class=org.apache.kafka.common.config.provider.FileConfigProvider
config.providers.mounted.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
config.providers.vault.class=com.example.Vault
";
const JAAS: &str = "listener.name.sasl_ssl.plain.sasl.jaas.config";

/// A directory with files, for which `DIR` stands in settings and errors.
struct Place(TempDir);

impl Place {
    fn with(files: &[(&str, &str)]) -> Place {
        let place = Place(tempfile::tempdir().unwrap());
        for (name, text) in files {
            let path = place.0.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        place
    }

    fn dir(&self) -> String {
        self.0.path().canonicalize().unwrap().display().to_string()
    }

    fn gather(
        &self,
        file: &str,
        variables: &[(&str, &str)],
        overrides: &[&str],
    ) -> Result<StaticSettings, String> {
        let here = |text: &str| text.replace("DIR/", &format!("{}/", self.dir()));
        let path = Path::new(&self.dir()).join("server.properties");
        std::fs::write(&path, here(file)).unwrap();
        let variables = variables.iter().map(|(name, value)| (name.into(), here(value).into()));
        let overrides: Vec<String> = overrides.iter().map(|text| here(text)).collect();
        let settings = StaticSettings::gather(Some(&path), variables, &overrides);
        let checked = settings.and_then(|settings| Reader::new(&settings).map(drop).map(|()| settings));
        checked.map_err(|error| error.to_string().replace(&self.dir(), "DIR"))
    }

    fn value(&self, settings: &StaticSettings, key: &str) -> String {
        settings.get(key).unwrap().value.replace(&self.dir(), "DIR")
    }
}

#[test]
fn placeholders_are_resolved_in_the_file_in_variables_and_in_arguments() {
    let place = Place::with(&[
        ("users", "\u{feff}ann=old\r\nann=first #1\r\nurl\\:port=7\r\nagain=${vars:BEN}\r\n"),
        ("mount/..data/cleo", "'third'\r\n\r\n"),
    ]);
    // As Kubernetes mounts a secret.
    std::os::unix::fs::symlink("..data/cleo", place.0.path().join("mount/cleo")).unwrap();
    let file = format!(
        r#"{PROVIDERS}{JAAS}=M required user_ann="${{secrets:DIR/users:ann}}" user_ben="${{vars:BEN}}" user_cleo="${{mounted:DIR/mount:cleo}}";
        node.id=${{vars:OVERRIDDEN}}
        log.dirs="${{vars::DATA}}" # or ${{vars:OTHER}}
        ssl.keystore.password=${{secrets:DIR/users:again}}
        ssl.truststore.password=a${{b}}${{#:c}}${{"#
    );
    let variables =
        [("BEN", "second\r"), ("DATA", "/srv/a"), ("KAFKA_NODE_ID", "${secrets:DIR/users:url:port}")];
    let settings = place.gather(&file, &variables, &["ssl.key.password=${mounted:DIR/mount:cleo}"]).unwrap();
    for (key, expected) in [
        (JAAS, r#"M required user_ann="first #1" user_ben="second" user_cleo="'third'";"#),
        ("node.id", "7"),
        ("log.dirs", "/srv/a"),
        ("ssl.key.password", "'third'"),
        ("ssl.keystore.password", "${vars:BEN}"),
        ("ssl.truststore.password", "a${b}${#:c}${"),
    ] {
        assert_eq!(place.value(&settings, key), expected);
    }
}

#[test]
fn a_placeholder_without_a_value_is_an_error_that_has_no_secret() {
    let place =
        Place::with(&[("in/users", "ann=hush"), ("inner/users", "ann=hush"), ("in/broken", "a=\\uhush")]);
    std::os::unix::fs::symlink("../inner/users", place.0.path().join("in/link")).unwrap();
    let limits = [
        "config.providers.secrets.param.allowed.paths=DIR/mount, DIR/in",
        "config.providers.mounted.param.allowed.paths=DIR/in",
        "config.providers.vars.param.allowlist.pattern=(?!APP_SECRET)APP_.*|X",
    ];
    std::fs::create_dir(place.0.path().join("mount")).unwrap();
    let gather = |value: &str, more: &[&str]| {
        let file = format!("{PROVIDERS}ssl.key.password=hush{value}");
        place.gather(&file, &[("APP_KEY", "hush"), ("XAPP_KEY", "hush")], &[&limits, more].concat())
    };
    let allowed = gather("${secrets:DIR/in/users:ann}${mounted:DIR/in:users}${vars:APP_KEY}", &[]).unwrap();
    assert_eq!(place.value(&allowed, "ssl.key.password"), "hushhushann=hushhush");
    for (value, more, part) in [
        (
            "${file:hush:hush}",
            &[][..],
            "unknown provider file; add file to config.providers, and set config.providers.file.class",
        ),
        ("${vault:hush}", &[], "is com.example.Vault, and Ottla cannot load Java classes"),
        (
            "${env:A}",
            &["config.providers=env"],
            "env has no class; set config.providers.env.class to org.apache",
        ),
        ("${secrets:DIR/in/users:bob}", &[], "DIR/in/users has no line bob=VALUE"),
        ("${secrets:DIR/in/none:ann}", &[], "cannot read DIR/in/none: No such file"),
        ("${secrets:DIR/in/broken:a}", &[], "DIR/in/broken, line 1"),
        ("${secrets:DIR/in/users}", &[], "not of the form ${secrets:PATH:KEY}"),
        ("${secrets:DIR/inner/users:ann}", &[], "not within config.providers.secrets.param.allowed.paths"),
        ("${secrets:DIR/in/../inner/users:ann}", &[], "DIR/inner/users is not within"),
        ("${secrets:DIR/in/link:ann}", &[], "DIR/inner/users is not within"),
        (
            "${secrets:DIR/in/users:ann}",
            &["config.providers.secrets.param.allowed.paths=in"],
            "not an absolute path",
        ),
        ("${mounted:DIR/in:none}", &[], "cannot read DIR/in/none"),
        ("${mounted:DIR/in:../inner/users}", &[], "not the name of a file directly in DIR/in"),
        ("${mounted:DIR/inner:users}", &[], "DIR/inner is not within"),
        ("${vars:APP_NONE}", &[], "there is no environment variable APP_NONE"),
        ("${vars:XAPP_KEY}", &[], "does not match config.providers.vars.param.allowlist.pattern"),
        ("${vars:a:APP_KEY}", &[], "not of the form ${vars:VARIABLE}"),
    ] {
        let text = gather(value, more).unwrap_err();
        assert!(text.starts_with("ssl.key.password=[hidden] (DIR/server.properties, line 6): "), "{text}");
        assert!(text.contains(part) && !text.contains("hush"), "{text}");
    }
}

#[test]
fn a_file_in_latin_1_is_refused_with_its_line_and_the_remedy() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, b"node.id=1\nssl.key.password=gr\xfcn\n").unwrap();
    let error = StaticSettings::gather(Some(file.path()), std::iter::empty(), &[]).err().unwrap().to_string();
    let expected = format!("{}: line 2 is not valid UTF-8; save the file as UTF-8", file.path().display());
    assert!(error.ends_with(&expected), "{error}");
}

#[test]
fn an_error_shows_the_placeholder_instead_of_what_was_provided() {
    for (key, secret) in [("num.partitions", "hush"), ("max.connections.per.ip.overrides", "hush,a:1")] {
        let setting = format!("{key}=${{vars:WRONG}}");
        let text = Place::with(&[]).gather(PROVIDERS, &[("WRONG", secret)], &[&setting]).unwrap_err();
        assert!(text.starts_with(&format!("{setting} (--override): ")) && !text.contains("hush"), "{text}");
    }
}

#[test]
fn quotes_remarks_and_tildes_are_understood_except_in_secrets() {
    let place = Place::with(&[]);
    for (key, typed, meant) in [
        ("num.partitions", "12 # a dozen", "12"),
        ("num.partitions", "\"12\"\t#it's a dozen", "12"),
        ("delete.topic.enable", "'false'", "false"),
        ("authorizer.class.name", "“a.B”", "a.B"),
        ("listener.name.ssl.ssl.client.auth", "required # always", "required"),
        ("listeners", "\"A://:1,B://:2\"", "A://:1,B://:2"),
        ("log.dirs", "\"~/a b\", '/c',~ # fast, slow", "/home/kim/a b,/c,/home/kim"),
        ("log.dirs", "'/disk #2'", "/disk #2"),
        ("log.dirs", "/disk#2/~", "/disk#2/~"),
        ("ssl.truststore.location", "~/ca.pem", "/home/kim/ca.pem"),
        ("broker.rack", "~", "~"),
        ("super.users", "\"User:a;User:b\" # ours", "User:a;User:b"),
        ("super.users", "User:CN=Gate #2", "User:CN=Gate #2"),
        ("ssl.key.password", "\"~/a\" # b", "\"~/a\" # b"),
    ] {
        let (line, home) = (format!("{key}={typed}"), ("HOME", "/home/kim"));
        let (name, value) = (format!("KAFKA_{}", key.replace('.', "_").to_uppercase()), format!("{typed}\r"));
        for settings in [
            place.gather(&line, &[home], &[]),
            place.gather("", &[home, (&name, &value)], &[]),
            place.gather("", &[home], &[&line]),
        ] {
            assert_eq!(place.value(&settings.unwrap(), key), meant, "{line}");
        }
    }
}

#[test]
fn what_stays_literal_is_named() {
    for (line, named) in [
        ("log.dirs=~kim/data", "~"),
        ("log.dirs=\"/data", "a quote"),
        ("log.dirs=$HOME/data", "the name of a variable"),
        ("ssl.key.password=${PASSWORD}", "the name of a variable"),
        ("log.dirs= # none", "# with the text behind it"),
        ("super.users=User:admin # me", "# with the text behind it"),
    ] {
        let notices = notices::of(&Place::with(&[]).gather(line, &[], &[]).unwrap());
        assert!(
            matches!(&notices[..], [Notice::Literal { what, .. }] if *what == named),
            "{line}: {notices:?}"
        );
    }
}

#[test]
fn data_under_a_literal_name_is_not_left_behind() {
    let place = Place::with(&[
        ("b # new/meta.properties", ""),
        ("m # x, y/meta.properties", ""),
        ("${vars:D}/.lock", ""),
    ]);
    std::fs::create_dir(place.0.path().join("empty # new")).unwrap();
    for (key, given, is_kept) in [
        ("log.dirs", "DIR/a,DIR/b # new", true),
        ("metadata.log.dir", "DIR/m # x, y", true),
        ("log.dir", "DIR/${vars:D}", true),
        ("log.dirs", "DIR/empty # new", false),
    ] {
        let settings = place.gather(PROVIDERS, &[("D", "d")], &[&format!("{key}={given}")]).unwrap();
        assert_eq!(place.value(&settings, key) == given, is_kept, "{given}");
        let notices = notices::of(&settings);
        assert_eq!(matches!(&notices[..], [Notice::LiteralPath { .. }]), is_kept, "{notices:?}");
    }
}

/// What is said about a setting, or about a variable if `is_variable`.
fn said(setting: &str, is_variable: bool) -> String {
    let file = format!(
        "{PROVIDERS}listener.security.protocol.map=INTERNAL:SSL,CLIENTS:SASL_SSL,SASL_SSL:SASL_SSL,NET1:SSL\nnode.id=${{vars:KAFKA_ID}}"
    );
    let (mut variables, mut overrides) = (vec![("KAFKA_ID", "4")], Vec::new());
    if is_variable {
        variables.extend(setting.split_once('='))
    } else {
        overrides.push(setting)
    }
    let notices = notices::of(&Place::with(&[]).gather(&file, &variables, &overrides).unwrap());
    assert_eq!(
        notices::refusal(&notices).is_some(),
        matches!(notices[..], [Notice::MisspelledProtection { .. }])
    );
    match &notices[..] {
        [] => String::new(),
        [Notice::Unknown { meant, .. }] => meant.clone().unwrap_or("unknown".to_owned()),
        [Notice::MisspelledProtection { meant, .. }] => format!("refused: {meant}"),
        [Notice::Unattached { list, .. }] => format!("not in {list}"),
        other => panic!("{setting}: {other:?}"),
    }
}

#[test]
fn a_near_miss_gets_the_right_spelling_and_that_of_a_protection_is_refused() {
    for (setting, expected) in [
        ("Log_Retention-Hours=3", "log.retention.hours"),
        ("KAFKA_LOG_DIRS=/a", "log.dirs"),
        ("http.listener=", "ottla.http.listener"),
        ("auto.create.topics=false", "auto.create.topics.enable"),
        ("super.user=User:a", "super.users"),
        ("sasl.enabled.mechanism=PLAIN", "sasl.enabled.mechanisms"),
        ("listener.name.clients.super.users=User:a", "super.users"),
        ("listener.name.clients.PLAIN.sasl.jaas.config=x", "listener.name.clients.plain.sasl.jaas.config"),
        ("listener.name.internal.ssl.keystore.locaton=/k", "listener.name.internal.ssl.keystore.location"),
        ("ssl.client.atuh=none", "ssl.client.auth"),
        ("ssl.client.atuh=required", "refused: ssl.client.auth"),
        ("authoriser.class.name=A", "refused: authorizer.class.name"),
        ("listener=SSL://:9092", "refused: listeners"),
        ("advertised.listener=SSL://db1:9092", "advertised.listeners"),
        ("ssl.truststore.locaton=/ca", "refused: ssl.truststore.location"),
        ("ottla.console.ssl.truststore.locaton=/ca", "refused: ottla.console.ssl.truststore.location"),
        ("ssl.principal.mapping.rule=RULE:(.*)/a/", "refused: ssl.principal.mapping.rules"),
        ("sasl.oauthbearer.sub.claim=email", "refused: sasl.oauthbearer.sub.claim.name"),
        ("authorizer.class=A", "refused: authorizer.class.name"),
        (
            "listener.name.INTERNAL.ssl.client.auth=required",
            "refused: listener.name.internal.ssl.client.auth",
        ),
        ("listener.name.client.ssl.client.auth=required", "refused: listener.name.clients.ssl.client.auth"),
        ("listener.name.nt1.ssl.client.auth=required", "refused: listener.name.net1.ssl.client.auth"),
        ("listeners.name.net1.ssl.client.auth=required", "refused: listener.name.net1.ssl.client.auth"),
        (
            "config.providers.secrets.param.allowed.path=/a",
            "refused: config.providers.secrets.param.allowed.paths",
        ),
        (
            "config.providers.vars.allowlist.pattern=A",
            "refused: config.providers.vars.param.allowlist.pattern",
        ),
        ("listener.name.external.ssl.client.auth=required", "not in listeners"),
        ("listener.name.net2.ssl.client.auth=required", "not in listeners"),
        ("config.providers.other.class=A", "not in config.providers"),
        ("zookeeper.ssl.cipher.suites=A", "unknown"),
        ("listener.name.clients.scram-sha-512.connections.max.reauth.ms=9", ""),
    ] {
        assert_eq!(said(setting, false), expected, "{setting}");
    }
}

#[test]
fn a_near_miss_of_a_variable_gets_the_right_variable() {
    for (setting, expected) in [
        ("KAFKA_NUM_PARTITION=2", "KAFKA_NUM_PARTITIONS"),
        ("KAFKA_CFG_LOG__DIRS=/a", "KAFKA_CFG_LOG_DIRS"),
        ("KAFKA_HTTP_LISTENER=", "KAFKA_OTTLA_HTTP_LISTENER"),
        ("OTTLA_HTTP_LISTENER=", "KAFKA_OTTLA_HTTP_LISTENER"),
        ("OTTLA_LOG_DIRS=/a", "KAFKA_LOG_DIRS"),
        ("kafka_cfg_node_id=3", "KAFKA_NODE_ID"),
        (
            "KAFKA_LISTENER_NAME_CLIENTS_SCRAM_SHA_256_SASL_JAAS_CONFIG=x",
            "KAFKA_LISTENER_NAME_CLIENTS_SCRAM___SHA___256_SASL_JAAS_CONFIG",
        ),
        (
            "KAFKA_LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH=required",
            "refused: KAFKA_LISTENER_NAME_SASL__SSL_SSL_CLIENT_AUTH",
        ),
        ("KAKFA_AUTHORIZER_CLASS_NAME=A", "refused: KAFKA_AUTHORIZER_CLASS_NAME"),
        ("\u{feff}KAFKA_AUTHORIZER_CLASS_NAME=A", "refused: KAFKA_AUTHORIZER_CLASS_NAME"),
        ("OTTLA_KEY_PASSWORD=of the command line", ""),
        ("KAFKA_HEAP_OPTS=-Xmx1g", ""),
        ("LOG_DIR=/a", ""),
        ("KAFKA2_AUTHORIZER_CLASS_NAME=A", ""),
    ] {
        assert_eq!(said(setting, true), expected, "{setting}");
    }
}
