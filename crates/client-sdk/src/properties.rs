//! Reads client settings in the format of Kafka's own tools and clients (`client.properties`).

mod oauth;

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::sasl::{OAUTHBEARER, SaslLogin, SaslMechanism};
use ottla_protocol::settings::{jaas, properties, typed};
use ottla_transport::tls::TlsOptions;

use crate::client::ClientOptions;
use crate::error::Error;
use crate::tls::Tls;
use oauth::Found;

/// The keys that have an effect.
const KEYS: [&str; 38] = [
    "bootstrap.servers",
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
    "ssl.certificate.location",
    "ssl.key.location",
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
    /// `sasl.username` and `sasl.password`), and Kafka's `ssl.*` (or librdkafka's `ssl.ca.location`,
    /// `ssl.certificate.location` and `ssl.key.location`). Other settings are ignored. If the file requires a login but
    /// has no credentials, those of an earlier [`ClientOptions::login`] or [`ClientOptions::oauth`] are kept.
    ///
    /// OAUTHBEARER has `sasl.oauthbearer.token.endpoint.url` (a `file:` URL names a token), and the client's id, secret,
    /// scope, extensions and authorities by the names of Java's client or of librdkafka.
    ///
    /// Paths, numbers and addresses may have quotes and a `# remark`, and paths may begin with `~`. Users and passwords
    /// are literal. A misspelled key is logged as a warning. Placeholders such as `${file:…}` are refused.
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
        let entries = properties::parse(text.trim_start_matches('\u{feff}'))
            .map_err(|error| Error::Options(format!("line {}: {}", error.line, error.reason)))?;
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
            match key {
                "bootstrap.servers" => self = self.bootstrap(&value),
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
}

impl SecuritySettings {
    fn apply(self, mut options: ClientOptions) -> Result<ClientOptions, Error> {
        let Some(protocol) = &self.protocol else { return Ok(options) };
        let (has_login, has_tls) = match protocol.to_ascii_uppercase().as_str() {
            "PLAINTEXT" => (false, false),
            "SSL" => (false, true),
            "SASL_PLAINTEXT" => (true, false),
            "SASL_SSL" => (true, true),
            _ => {
                return Err(wrong("security.protocol", "choose PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"));
            }
        };
        let tls = self.tls()?;
        options.tls = has_tls.then_some(tls);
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

    fn tls(&self) -> Result<Tls, Error> {
        let options = TlsOptions::from_keys(&|key| self.tls.get(key).cloned())
            .map_err(|error| Error::Options(error.to_string()))?;
        let mut tls = Tls { options };
        // The keys below are librdkafka's.
        if let Some(file) = self.tls.get("ssl.ca.location") {
            tls = tls.authorities(file);
        }
        let certificate = self.tls.get("ssl.certificate.location");
        if let Some((certificate, key)) = certificate.zip(self.tls.get("ssl.key.location")) {
            let password = self.tls.get("ssl.key.password").map_or("", String::as_str);
            tls = tls.certificate_with_password(certificate, key, password);
        }
        Ok(tls)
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
            "ms" | "servers" | "protocol" | "protocols" | "mechanism" | "mechanisms" | "type" | "suites"
            | "rack" | "url" | "urlencode",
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
