//! Reads client settings in the format of Kafka's own tools and clients (`client.properties`).

mod oauth;
mod tls;

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::sasl::{OAUTHBEARER, SaslLogin, SaslMechanism};
use ottla_protocol::settings::properties::{self, Entry};
use ottla_protocol::settings::{jaas, typed};
use ottla_transport::tls::TlsOptions;

use crate::client::ClientOptions;
use crate::error::Error;
use crate::tls::Tls;
use oauth::Found;

/// The keys that have an effect.
const KEYS: [&str; 42] = [
    "bootstrap.servers",
    "metadata.broker.list",
    "client.id",
    "request.timeout.ms",
    "default.api.timeout.ms",
    "socket.connection.setup.timeout.ms",
    "metadata.max.age.ms",
    "security.protocol",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.jaas.config",
    "sasl.username",
    "sasl.password",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.extensions",
    "sasl.oauthbearer.header.urlencode",
    "https.ca.location",
    "https.ca.pem",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.key.location",
    "ssl.key.pem",
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];
/// It has an effect, too, but a value that cannot be used refuses no file.
const RACK_KEY: &str = "client.rack";
/// Keys of librdkafka that only resemble those.
const OTHER_KEYS: [&str; 1] = ["ssl.crl.location"];
/// Java's name, and librdkafka's other one.
const ADDRESS_KEYS: [&str; 2] = ["bootstrap.servers", "metadata.broker.list"];
const OWN_ALGORITHMS: &str = "this client has its own algorithms";
/// Keys that neither lead to other brokers nor narrow whom to trust, each with the values that change nothing, and what is done instead.
const UNOBEYED: [(&str, &[&str], &str); 6] = [
    (
        "enable.ssl.certificate.verification",
        &["true", "t", "1"],
        "certificates are always verified; name the broker's own or its authority's in ssl.ca.location",
    ),
    ("broker.address.family", &["any"], "all addresses of a name are tried"),
    ("client.dns.lookup", &["use_all_dns_ips", "default"], "names are used as they are written"),
    ("ssl.curves.list", &[], OWN_ALGORITHMS),
    ("ssl.sigalgs.list", &[], OWN_ALGORITHMS),
    ("ssl.providers", &["default"], OWN_ALGORITHMS),
];

/// Settings that depend on each other and are applied together at the end.
#[derive(Default)]
struct SecuritySettings {
    protocol: Option<String>,
    mechanism: Option<String>,
    jaas: Option<String>,
    user: Option<String>,
    password: Option<String>,
    /// `sasl.oauthbearer.*` and `https.*`
    oauth: BTreeMap<String, String>,
    /// `ssl.*`
    tls: BTreeMap<String, String>,
}

impl ClientOptions {
    /// Applies the settings of a properties file as used by Kafka's clients and tools: `bootstrap.servers`,
    /// `client.id`, `client.rack`, `request.timeout.ms`, `default.api.timeout.ms`, `socket.connection.setup.timeout.ms`,
    /// `metadata.max.age.ms`, `security.protocol`, `sasl.mechanism` and `sasl.jaas.config` (or librdkafka's
    /// `sasl.username` and `sasl.password`), and Kafka's `ssl.*` (or librdkafka's `ssl.ca.*`, `ssl.certificate.*` and
    /// `ssl.key.*`, each as `location` or `pem`). `metadata.broker.list` is another name of `bootstrap.servers`.
    ///
    /// Other keys that say where to connect or whom to trust, such as `bootstrap.controllers` and `ssl.crl.location`, are refused.
    /// `enable.ssl.certificate.verification=false` is logged as a warning and not obeyed. The rest is ignored. If the file requires a login but
    /// has no credentials, those of an earlier [`ClientOptions::login`] or [`ClientOptions::oauth`] are kept.
    ///
    /// OAUTHBEARER has `sasl.oauthbearer.token.endpoint.url` (a `file:` URL names a token), and the client's id, secret,
    /// scope, extensions and authorities by the names of Java's client or of librdkafka.
    ///
    /// Paths, numbers and addresses may have quotes and a `# remark`, and paths may begin with `~`. Users and passwords
    /// are literal. A misspelled key is logged as a warning; if it is the only one with addresses, the earlier addresses
    /// are dropped, since they may be another cluster's. Placeholders such as `${file:…}` are refused.
    ///
    /// ```
    /// # fn example() -> Result<(), ottla_client_sdk::Error> {
    /// let options = ottla_client_sdk::Client::options("127.0.0.1:9092").properties(
    ///     r#"
    ///     bootstrap.servers=db1:9094,db2:9094
    ///     security.protocol=SASL_PLAINTEXT
    ///     sasl.mechanism=SCRAM-SHA-512
    ///     sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
    ///         username="alice" password="secret";
    ///     "#,
    /// )?;
    /// # Ok(())
    /// # }
    /// # example().unwrap();
    /// ```
    ///
    /// # Errors
    /// [`Error::Options`] with the key or line. It never contains a password.
    pub fn properties(mut self, text: &str) -> Result<Self, Error> {
        let entries = entries(text)?;
        self = self.with_addresses(&entries)?;
        let mut security = SecuritySettings::default();
        let listed = entries.iter().rfind(|entry| entry.key == "config.providers");
        let listed = listed.map(|entry| entry.value.clone()).unwrap_or_default();
        for entry in entries {
            let key = entry.key.as_str();
            if KEYS.contains(&key) {
                refuse_placeholder(key, &entry.value, &listed)?;
            } else if let Some(meant) = misspelled(key) {
                tracing::warn!(
                    "line {} of the client's properties: {key} is ignored: did you mean {meant}?",
                    entry.line
                );
            }
            let value = understood(key, &entry.value);
            if let Some(instead) = unobeyed(key, &value) {
                tracing::warn!(
                    "line {} of the client's properties: {key} is not obeyed: {instead}",
                    entry.line
                );
            }
            match key {
                _ if ADDRESS_KEYS.contains(&key) => {}
                "client.id" => self = self.client_id(value),
                RACK_KEY => match refuse_placeholder(key, &value, &listed) {
                    Ok(()) => self = self.rack(&value),
                    Err(error) => tracing::warn!(%error, "{key} is ignored, so consumers read from leaders"),
                },
                "request.timeout.ms" => self = self.request_max(millis(key, &value)?),
                "default.api.timeout.ms" => self = self.call_max(millis(key, &value)?),
                "socket.connection.setup.timeout.ms" => self = self.connect_max(millis(key, &value)?),
                "metadata.max.age.ms" => self = self.metadata_age_max(millis(key, &value)?),
                "security.protocol" => security.protocol = Some(value),
                "sasl.mechanism" | "sasl.mechanisms" => security.mechanism = Some(value),
                "sasl.jaas.config" => security.jaas = Some(value),
                "sasl.username" => security.user = Some(value),
                "sasl.password" => security.password = Some(entry.value),
                _ if key.starts_with("sasl.oauthbearer.") || key.starts_with("https.") => {
                    security.oauth.insert(key.to_owned(), value);
                }
                _ if key.starts_with("ssl.") => drop(security.tls.insert(key.to_owned(), value)),
                _ => tracing::debug!(key, "ignored a setting that this client does not use"),
            }
        }
        security.apply(self)
    }

    fn with_addresses(self, entries: &[Entry]) -> Result<Self, Error> {
        let last =
            |key| entries.iter().rfind(|entry| entry.key == key).map(|entry| typed::plain(&entry.value));
        if last("bootstrap.controllers").is_some_and(|addresses| !addresses.is_empty()) {
            return Err(wrong(
                "bootstrap.controllers",
                "this client connects to brokers only: name them in bootstrap.servers",
            ));
        }
        match ADDRESS_KEYS.map(last) {
            [Some(one), Some(other)] if one != other => Err(wrong(
                ADDRESS_KEYS[0],
                &format!("{} has other addresses: leave one of them out", ADDRESS_KEYS[1]),
            )),
            [Some(addresses), _] | [_, Some(addresses)] => Ok(self.bootstrap(addresses)),
            [None, None] => {
                let Some(Entry { key, line, .. }) =
                    entries.iter().find(|entry| seems_to_name_cluster(&entry.key))
                else {
                    return Ok(self);
                };
                if misspelled(key).is_none() {
                    tracing::warn!(
                        "line {line} of the client's properties: {key} is not read: name brokers in bootstrap.servers"
                    );
                }
                Ok(self.bootstrap(""))
            }
        }
    }
}

impl Tls {
    /// Completes these options from the `ssl.*` of a properties file, whatever its `security.protocol` is: the file's authorities and
    /// certificate count unless others are set here, and so do its versions and cipher suites. See [`ClientOptions::properties`].
    ///
    /// # Errors
    /// [`Error::Options`] with the key or line.
    pub fn or_properties(self, text: &str) -> Result<Self, Error> {
        let setting = |entry: Entry| (entry.key.clone(), understood(&entry.key, &entry.value));
        let of_file = tls::options(&entries(text)?.into_iter().map(setting).collect())?.options;
        let TlsOptions { trust, keys, checks_host, .. } = self.options;
        if checks_host && !of_file.checks_host {
            tracing::warn!(
                "ssl.endpoint.identification.algorithm is not obeyed: brokers' names are verified, since TLS is also set elsewhere"
            );
        }
        let (trust, keys) = (trust.or(of_file.trust), keys.or(of_file.keys));
        Ok(Tls { options: TlsOptions { trust, keys, checks_host, ..of_file } })
    }
}

impl SecuritySettings {
    fn apply(self, mut options: ClientOptions) -> Result<ClientOptions, Error> {
        let Some(protocol) = &self.protocol else {
            let of_tls = tls::telling_key(&self.tls).filter(|_| options.tls.is_none());
            let of_login = self
                .jaas
                .as_ref()
                .map(|_| "sasl.jaas.config")
                .or(self.user.as_ref().map(|_| "sasl.username"));
            for key in of_tls.into_iter().chain(of_login.filter(|_| !options.connection.has_login())) {
                tracing::warn!(
                    "{key} has no effect, since the client's properties have no security.protocol"
                );
            }
            return Ok(options);
        };
        let (has_login, has_tls) = match protocol.to_ascii_uppercase().as_str() {
            "PLAINTEXT" => (false, false),
            "SSL" => (false, true),
            "SASL_PLAINTEXT" => (true, false),
            "SASL_SSL" => (true, true),
            _ => {
                return Err(wrong("security.protocol", "choose PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"));
            }
        };
        options.tls = has_tls.then(|| tls::options(&self.tls)).transpose()?;
        if !has_login {
            (options.connection.login, options.connection.tokens) = (None, None);
            return Ok(options);
        }
        let had_login = options.connection.has_login();
        if self.mechanism.as_deref() == Some(OAUTHBEARER) {
            return match oauth::login(&self.oauth, self.jaas.as_deref())? {
                Found::Login(login) => Ok(options.oauth(*login)),
                Found::Missing(_) if had_login => Ok(options),
                Found::Missing(error) => Err(error),
            };
        }
        let names_nobody = self.jaas.is_none() && self.password.is_none();
        Ok(if had_login && names_nobody { options } else { options.login(self.login()?) })
    }

    fn login(self) -> Result<SaslLogin, Error> {
        let mechanism = self.mechanism.as_deref().and_then(SaslMechanism::from_name);
        let mechanism = mechanism.ok_or_else(|| {
            let names = SaslMechanism::ALL.map(SaslMechanism::name).join(", ");
            wrong("sasl.mechanism", &format!("choose one of {names}, {OAUTHBEARER}"))
        })?;
        let (mut user, mut password) = (self.user, self.password);
        if let Some(text) = self.jaas {
            let mut options = jaas::options(&text).map_err(|why| wrong("sasl.jaas.config", why))?;
            user = options.remove("username").or(user);
            password = options.remove("password").or(password);
        }
        match (user, password) {
            (Some(user), Some(password)) => Ok(SaslLogin { mechanism, user, password }),
            _ => Err(wrong(
                "sasl.jaas.config",
                "name the user: MODULE required username=\"NAME\" password=\"PASSWORD\";",
            )),
        }
    }
}

fn entries(text: &str) -> Result<Vec<Entry>, Error> {
    let entries = properties::parse(text.trim_start_matches('\u{feff}'));
    entries.map_err(|error| Error::Options(format!("line {}: {}", error.line, error.reason)))
}

/// Whether this is a key for addresses that is misspelled, has a framework's prefix (`spring.kafka.bootstrap-servers`), or is outdated.
fn seems_to_name_cluster(key: &str) -> bool {
    misspelled(key).is_some_and(|meant| ADDRESS_KEYS.contains(&meant))
        || ["bootstrapservers", "brokerlist"].iter().any(|end| typed::letters(key).ends_with(end))
        || key == "zookeeper.connect"
}

/// What is done instead, if this setting is not obeyed.
fn unobeyed(key: &str, value: &str) -> Option<&'static str> {
    let (_, usual, instead) = UNOBEYED.into_iter().find(|(name, ..)| *name == key)?;
    let value = typed::plain(value);
    (!value.is_empty() && !usual.iter().any(|it| it.eq_ignore_ascii_case(value))).then_some(instead)
}

/// The key that was probably meant.
fn misspelled(key: &str) -> Option<&'static str> {
    let meant = typed::misspelled(key, &KEYS).or_else(|| typed::misspelled(key, &[RACK_KEY]));
    meant.filter(|_| !OTHER_KEYS.contains(&key))
}

/// The value without what people type around it, unless it is free text.
fn understood(key: &str, value: &str) -> String {
    match key.rsplit('.').next() {
        Some("location") => typed::path(value.trim()).display().to_string(),
        Some(
            "ms" | "protocol" | "protocols" | "mechanism" | "mechanisms" | "type" | "suites" | "rack" | "url"
            | "urlencode",
        ) => typed::plain(value).to_owned(),
        _ => value.trim().to_owned(),
    }
}

/// Kafka's `config.providers` replace `${PROVIDER:…}`. Taken literally, it would be sent as the password.
fn refuse_placeholder(key: &str, value: &str, listed: &str) -> Result<(), Error> {
    let mut providers =
        value.split("${").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0.split_once(':')?.0));
    // With any other name it is a part of a password.
    let is_name = |name: &&str| {
        ["file", "env", "directory"].contains(name)
            || listed.split(',').any(|it| !it.is_empty() && it.trim() == *name)
    };
    let Some(provider) = providers.find(is_name) else { return Ok(()) };
    let advice =
        format!("this client has no config.providers to resolve ${{{provider}:…}}: write the value itself");
    Err(wrong(key, &advice))
}

fn millis(key: &str, value: &str) -> Result<Duration, Error> {
    value.parse().map(Duration::from_millis).map_err(|_error| wrong(key, "write a number of milliseconds"))
}

fn wrong(key: &str, advice: &str) -> Error {
    Error::Options(format!("{key}: {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Client;
    use crate::oauth::OAuthLogin;

    fn read(text: &str) -> Result<ClientOptions, String> {
        Client::options("a:1").properties(text).map_err(|error| error.to_string())
    }

    #[test]
    fn settings_of_java_and_librdkafka_are_read() {
        let java = "security.protocol = sasl_plaintext\nsasl.mechanism: SCRAM-SHA-256\nacks=all\nclient.id=me\n\
            sasl.jaas.config=x.ScramLoginModule required username=\"alice\" password=\"a;b c\";\n";
        let options = read(java).unwrap();
        let login = options.connection.login.unwrap();
        assert_eq!((login.mechanism.name(), login.user.as_str()), ("SCRAM-SHA-256", "alice"));
        assert_eq!((login.password.as_str(), options.connection.client_id.as_str()), ("a;b c", "me"));
        let librdkafka =
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanisms=PLAIN\nsasl.username=bob\nsasl.password=x\n";
        assert_eq!(read(librdkafka).unwrap().connection.login, Some(SaslLogin::plain("bob", "x")));
        assert!(read("sasl.username=bob\nsasl.password=x\n").unwrap().connection.login.is_none());
    }

    #[test]
    fn a_rack_is_taken_unless_it_is_empty_or_a_placeholder() {
        let rack = |value: &str| read(&format!("client.rack={value}\r\n")).unwrap().rack;
        for value in ["eu-1a", "eu-1a ", "\"eu-1a\" # here"] {
            assert_eq!(rack(value).as_deref(), Some("eu-1a"));
        }
        assert_eq!((rack(""), rack("${env:ZONE}")), (None, None));
    }

    #[test]
    fn a_login_said_before_stays_where_the_settings_have_none() {
        let anna = Client::options("a:1").login(SaslLogin::plain("anna", "x"));
        let login = |text: &str| anna.clone().properties(text).unwrap().connection.login;
        let nobody = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\n";
        assert_eq!(login(nobody), Some(SaslLogin::plain("anna", "x")));
        let bob =
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=bob\nsasl.password=y\n";
        assert_eq!(login(bob), Some(SaslLogin::plain("bob", "y")));
        assert_eq!(login("security.protocol=PLAINTEXT"), None);
    }

    #[test]
    fn oauth_has_the_names_of_java_or_librdkafka() {
        let oauth = "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\n";
        let endpoint = format!("{oauth}sasl.oauthbearer.token.endpoint.url=\"https://idp/token\" # ours\n");
        let shown = |options: ClientOptions| format!("{:?}", options.connection.tokens.unwrap());
        let login = OAuthLogin::client_credentials("https://idp/token", "a%3Ab", "hidden");
        let expected = format!("{:?}", login.scope("x y").extension("pool", "7").authorities("ca.pem"));
        assert!(
            expected.contains("https://idp/token for a%3Ab") && !expected.contains("hidden"),
            "{expected}"
        );
        for text in [
            "sasl.jaas.config=M required clientId=a%3Ab clientSecret=hidden scope='x y' extension_pool=7 \
             ssl.truststore.location=ca.pem;",
            "sasl.jaas.config=M required clientId=old extension_pool=7 ssl.truststore.location=ca.pem;\n\
             sasl.oauthbearer.client.credentials.client.id=a:b\nsasl.oauthbearer.header.urlencode=true\n\
             sasl.oauthbearer.client.credentials.client.secret=hidden\nsasl.oauthbearer.scope=x y",
            "sasl.oauthbearer.method=oidc\nsasl.oauthbearer.client.id=a%3Ab\nsasl.oauthbearer.client.secret=hidden\n\
             sasl.oauthbearer.scope=x y\nsasl.oauthbearer.extensions=pool=7\nhttps.ca.location=ca.pem",
        ] {
            assert_eq!(shown(read(&format!("{endpoint}{text}")).unwrap()), expected, "{text}");
        }
        let file = read(&format!("{oauth}sasl.oauthbearer.token.endpoint.url=file:///run/token")).unwrap();
        assert_eq!(shown(file), format!("{:?}", OAuthLogin::token_file("/run/token")));
        assert!(read(oauth).unwrap_err().contains("sasl.oauthbearer.token.endpoint.url: name"));
        assert!(read(&endpoint).unwrap_err().contains("client.id: name the client"));
        let earlier = Client::options("a:1").oauth(OAuthLogin::token_file("mine"));
        assert!(shown(earlier.clone().properties(&endpoint).unwrap()).contains("mine"));
        assert!(!earlier.properties("security.protocol=SSL").unwrap().connection.has_login());
    }

    #[test]
    fn files_for_tls_have_the_names_of_java_or_librdkafka() {
        let read = |text: &str| read(&format!("security.protocol=ssl\n{text}")).unwrap().tls.unwrap().options;
        let java = read(
            "ssl.truststore.location=ca.p12\nssl.truststore.password=changeit \n\
             ssl.keystore.location=me.p12\nssl.keystore.password=hush\n",
        );
        let expected = Tls::new().authorities_with_password("ca.p12", "changeit").key_store("me.p12", "hush");
        assert_eq!(java, expected.options);
        let librdkafka = read(
            "ssl.ca.location=ca.pem\nssl.certificate.location=me.pem\nssl.key.location=me.key\n\
             ssl.key.password=hush\n",
        );
        let expected = Tls::new().authorities("ca.pem").certificate_with_password("me.pem", "me.key", "hush");
        assert_eq!(librdkafka, expected.options);
    }

    #[test]
    fn the_addresses_of_a_file_are_used_or_none() {
        let addresses =
            |text: &str| Ok::<_, String>(read(text)?.addresses().map_err(|it| it.to_string())?.join(" "));
        for text in [
            "metadata.broker.list=b:1,c:2",
            "bootstrap.servers=PLAINTEXT://b:1, sasl_ssl://c:2\nproducer.bootstrap.servers=d:3\nbootstrap.controllers=",
            "bootstrap.servers=b:1 c:2\nmetadata.broker.list=\"b:1 c:2\"",
        ] {
            assert_eq!(addresses(text).as_deref(), Ok("b:1 c:2"), "{text}");
        }
        assert_eq!(addresses("acks=all").as_deref(), Ok("a:1"));
        for (text, why) in [
            ("bootstrap.controllers=b:1", "bootstrap.controllers: this client connects to brokers only"),
            ("bootstrap.servers=b:1\nmetadata.broker.list=c:2", "metadata.broker.list has other addresses"),
            (
                "metadata.broker.list=${env:BROKERS}",
                "metadata.broker.list: this client has no config.providers",
            ),
            ("bootstrap.server=b:1", "list is empty"),
            ("spring.kafka.bootstrap-servers=b:1", "list is empty"),
            ("zookeeper.connect=b:1", "list is empty"),
        ] {
            assert!(addresses(text).unwrap_err().contains(why), "{text}");
        }
    }

    #[test]
    fn keys_that_say_whom_to_trust_are_obeyed_or_refused_by_name() {
        let tls =
            |text: &str| read(&format!("security.protocol=SSL\n{text}")).map(|it| it.tls.unwrap().options);
        let texts = tls("ssl.ca.pem=A\nssl.certificate.pem=B\nssl.key.pem=C").unwrap();
        let text = |store| match store {
            Some(ottla_transport::tls::Store::Pem { text, .. }) => text.0,
            other => panic!("{other:?}"),
        };
        assert_eq!([text(texts.trust), text(texts.keys)], ["A", "C\nB"]);
        let usual = "ssl.ca.location=probe\nssl.crl.location=\nssl.trustmanager.algorithm=PKIX\n\
            ssl.ca.certificate.stores=Root\nenable.ssl.certificate.verification=false";
        assert_eq!(tls(usual), Ok(TlsOptions::default()));
        for (text, why) in [
            ("ssl.crl.location=crl.pem", "ssl.crl.location: this client does not support it"),
            ("ssl.trustmanager.algorithm=SPIFFE", "ssl.trustmanager.algorithm: this client does not"),
            ("ssl.engine.factory.class=our.Own", "ssl.engine.factory.class: this client does not"),
            (
                "ssl.ca.location=a\nssl.truststore.location=b",
                "ssl.truststore.location: ssl.ca.location is set as well",
            ),
            (
                "ssl.ca.pem=a\nssl.truststore.certificates=b",
                "ssl.truststore.certificates: ssl.ca.pem is set as well",
            ),
            ("ssl.certificate.location=a", "ssl.certificate.location: set ssl.key.location as well"),
        ] {
            assert!(tls(text).unwrap_err().contains(why), "{text}");
        }
    }

    #[test]
    fn options_for_tls_keep_what_only_the_file_says() {
        let file =
            "ssl.ca.location=ca.pem\nssl.keystore.location=old.p12\nssl.endpoint.identification.algorithm=";
        let own = Tls::new().key_store("new.p12", "");
        assert_eq!(own.clone().or_properties(file).unwrap().options, own.authorities("ca.pem").options);
        assert!(Tls::new().or_properties("ssl.crl.location=crl.pem").is_err());
    }

    #[test]
    fn what_is_wrong_names_the_key_and_no_password() {
        let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n";
        let cases = [
            ("security.protocol=TELNET".to_owned(), "security.protocol: choose"),
            ("security.protocol=SASL_PLAINTEXT".to_owned(), "sasl.mechanism: choose one of PLAIN"),
            (
                format!("{login}sasl.jaas.config=M required password=hidden"),
                "sasl.jaas.config: it does not end",
            ),
            (
                format!("{login}sasl.jaas.config=M required password=hidden;"),
                "sasl.jaas.config: name the user",
            ),
            ("request.timeout.ms=soon".to_owned(), "request.timeout.ms: write a number"),
            (
                format!("{login}sasl.jaas.config=M required username=a password=\"${{file:/hidden:pw}}\";"),
                "sasl.jaas.config: this client has no config.providers to resolve ${file:…}",
            ),
            (
                "ssl.key.password=${vault:hidden}\nconfig.providers=env, vault".to_owned(),
                "ssl.key.password: this client has no config.providers",
            ),
            ("a=1\n=hidden".to_owned(), "line 2"),
        ];
        for (text, why) in cases {
            let error = read(&text).unwrap_err();
            assert!(error.contains(why) && !error.contains("hidden"), "{text}: {error}");
        }
        assert!(
            read(&format!("{login}sasl.jaas.config=M required username=a password=\"x${{a:b}}y\";")).is_ok()
        );
    }

    #[test]
    fn quotes_and_remarks_are_understood_except_in_passwords() {
        let text = "\u{feff}request.timeout.ms=\"7000\" # slow\r\nsecurity.protocol='SASL_SSL'\r\nsasl.mechanism=PLAIN # for now\r\n\
            sasl.username=bob\r\nsasl.password=\"~${x}\" # y\r\nssl.truststore.location=\"~/ca.p12\"\r\n\
            ssl.truststore.password='a' # b\r\nschema.registry.url=${env:URL}\r\n\r\n";
        let options = read(text).unwrap();
        assert_eq!(options.connection.request_max, Duration::from_secs(7));
        assert_eq!(options.connection.login, Some(SaslLogin::plain("bob", "\"~${x}\" # y")));
        let ca = std::env::home_dir().unwrap().join("ca.p12");
        assert_eq!(options.tls.unwrap().options, Tls::new().authorities_with_password(ca, "'a' # b").options);
    }
}
