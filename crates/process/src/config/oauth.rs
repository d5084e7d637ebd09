//! How a listener verifies the tokens of OAUTHBEARER (KIP-768). Each setting may have the prefix `listener.name.NAME.oauthbearer.` or
//! `listener.name.NAME.`. None can be changed at run time: whoever names the keys can log in as everybody.

use std::time::Duration;

use ottla_cluster::config::keys::broker::{self, SASL_OAUTHBEARER_JWKS_ENDPOINT_URL};
use ottla_cluster::config::{Key, KeyDef, Value, broker_key};
use ottla_transport::http::Endpoint;
use ottla_transport::tls::TlsOptions;

use super::claim_path;
use super::error::ConfigError;
use super::reader::{Reader, scoped};
use super::sasl::{Mechanism, jaas_key, login_options};
use super::spelling::resembles_trust_store;

/// Settings that name Java classes, with those of Kafka's that verify tokens as Ottla does.
const CLASSES: [(&KeyDef, &[&str]); 2] = [
    (
        broker::SASL_SERVER_CALLBACK_HANDLER_CLASS.definition,
        &["OAuthBearerValidatorCallbackHandler", "secured.OAuthBearerValidatorCallbackHandler"],
    ),
    (broker::SASL_OAUTHBEARER_JWT_VALIDATOR_CLASS.definition, &["BrokerJwtValidator", "DefaultJwtValidator"]),
];
const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer.";

/// Least time between two requests for keys, whatever the settings say.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// Which tokens a listener accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OAuthConfig {
    /// The keys that sign them.
    pub jwks: JwksConfig,
    /// `None` for any.
    pub issuer: Option<String>,
    /// A token must name one of them; empty for any.
    pub audiences: Vec<String>,
    /// How far the clocks of provider and broker may differ.
    pub clock_skew: Duration,
    /// The claim with the user's name.
    pub user_claim: String,
    /// The claim with the user's groups. Dots can separate nested claims.
    pub groups_claim: Option<String>,
}

/// Where a provider publishes its keys, and how often they are fetched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwksConfig {
    /// `sasl.oauthbearer.jwks.endpoint.url`.
    pub endpoint: Endpoint,
    /// The pause after a success.
    pub refresh: Duration,
    /// The pause after a failure, which doubles with each further one.
    pub backoff: Duration,
    /// The longest such pause.
    pub backoff_max: Duration,
}

/// Reads the settings of a listener that offers OAUTHBEARER.
///
/// # Errors
/// Keys, issuer or audience are missing, a value is invalid, or a Java class would have to verify tokens.
pub(super) fn read(r: &Reader<'_>, listener: &str) -> Result<OAuthConfig, ConfigError> {
    let settings = Scoped { r, listener };
    for (key, _) in CLASSES {
        if settings.text(key)?.is_some_and(|class| !is_built_in(key.name, class)) {
            let advice = format!(
                "leave it out, and set {SASL_OAUTHBEARER_JWKS_ENDPOINT_URL}: signed tokens are verified without a class"
            );
            return Err(r.bad(&settings.name(key.name), "Ottla cannot load Java classes", advice));
        }
    }
    let pause = |key| Ok(settings.get::<Duration>(key)?.unwrap_or_default().max(PAUSE_MIN));
    let jwks = JwksConfig {
        endpoint: settings.endpoint()?,
        refresh: pause(broker::SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS)?,
        backoff: pause(broker::SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MS)?,
        backoff_max: pause(broker::SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MAX_MS)?,
    };
    let audiences = settings
        .expected(
            "audience",
            broker::SASL_OAUTHBEARER_EXPECTED_AUDIENCE,
            broker::SASL_OAUTHBEARER_ALLOW_UNVERIFIED_AUDIENCE,
        )?
        .unwrap_or_default();
    let skew_s = settings.get(broker::SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS)?;
    Ok(OAuthConfig {
        jwks,
        issuer: settings
            .expected(
                "issuer",
                broker::SASL_OAUTHBEARER_EXPECTED_ISSUER,
                broker::SASL_OAUTHBEARER_ALLOW_UNVERIFIED_ISSUER,
            )?
            .flatten(),
        audiences,
        clock_skew: Duration::from_secs(skew_s.unwrap_or(0)),
        groups_claim: settings.groups_claim()?,
        user_claim: settings
            .get(broker::SASL_OAUTHBEARER_SUB_CLAIM_NAME)?
            .unwrap_or_else(|| broker::SASL_OAUTHBEARER_SUB_CLAIM_NAME.default_value()),
    })
}

/// Whether the key names a class of Kafka's whose work Ottla does itself.
pub(super) fn is_built_in(key: &str, class: &str) -> bool {
    let class = class.trim().strip_prefix(PACKAGE).unwrap_or_default();
    CLASSES.iter().any(|(known, classes)| known.name == key && classes.contains(&class))
}

/// The settings as OAUTHBEARER on one listener has them.
struct Scoped<'a> {
    r: &'a Reader<'a>,
    listener: &'a str,
}

impl Scoped<'_> {
    /// The most specific name by which the key is set.
    fn name(&self, key: &str) -> String {
        let names = [scoped(self.listener, &format!("oauthbearer.{key}")), scoped(self.listener, key)];
        names.into_iter().find(|name| self.r.is_set(name)).unwrap_or_else(|| key.to_owned())
    }

    /// The value, or the default; `None` if that is empty.
    fn get<T: Value>(&self, key: Key<T>) -> Result<Option<T>, ConfigError> {
        Ok(self.text(key.definition)?.map(|text| key.read(Some(text))))
    }

    fn text(&self, key: &KeyDef) -> Result<Option<&str>, ConfigError> {
        let name = self.name(key.name);
        let value = self.r.settings().get(&name).map(|setting| setting.value.trim()).or(key.default);
        let Some(value) = value.filter(|value| !value.trim_matches([',', ' ']).is_empty()) else {
            return Ok(None);
        };
        self.r.validate_prefixed(&name, key, value)?;
        Ok(Some(value))
    }

    fn groups_claim(&self) -> Result<Option<String>, ConfigError> {
        let key = broker::OTTLA_OAUTHBEARER_GROUPS_CLAIM_NAME;
        let Some(text) = self.text(key.definition)? else { return Ok(None) };
        let reason =
            "it is not a path to one claim; JSONPath filters, indexes and searches are not supported";
        let advice = "use a path such as groups, realm_access.roles or $['my groups']";
        claim_path::parse(text).map(Some).ok_or_else(|| self.r.bad(&self.name(key.name), reason, advice))
    }

    /// `None` unless it is positive.
    fn timeout(&self, key: Key<Option<Duration>>) -> Result<Option<Duration>, ConfigError> {
        Ok(self.get(key)?.flatten().filter(|timeout| !timeout.is_zero()))
    }

    /// The expected `issuer` or `audience`. As in Kafka 4.4, it may only be missing if that is allowed explicitly.
    fn expected<T: Value>(
        &self,
        what: &str,
        key: Key<T>,
        waiver: Key<bool>,
    ) -> Result<Option<T>, ConfigError> {
        let is_waived = self.get(waiver)? == Some(true);
        match self.get(key)? {
            None if !is_waived => {
                let reason = format!("{} would accept tokens of any {what}", self.listener);
                Err(self.r.bad(&self.name(key.name), reason, format!("set it, or set {waiver} to true")))
            }
            expected => Ok(expected),
        }
    }

    /// As in Kafka, the provider's authorities are named by the options `ssl.truststore.*` of the login configuration.
    fn endpoint(&self) -> Result<Endpoint, ConfigError> {
        let advice = "name the keys of your identity provider, for example https://idp.example.com/jwks.json";
        let bad =
            |reason: &str| self.r.bad(&self.name(SASL_OAUTHBEARER_JWKS_ENDPOINT_URL.name), reason, advice);
        let Some(url) = self.get(SASL_OAUTHBEARER_JWKS_ENDPOINT_URL)?.flatten() else {
            let listener = self.listener;
            return Err(bad(&format!(
                "OAUTHBEARER on {listener} needs it: unsigned tokens are not accepted"
            )));
        };
        let mut endpoint = Endpoint::parse(&url).map_err(bad)?;
        let options = login_options(self.r, self.listener, Mechanism::OAuthBearer)?;
        let tls = TlsOptions::from_keys(&|key| options.get(key).cloned()).map_err(|error| {
            let key = jaas_key(self.listener, Mechanism::OAuthBearer);
            self.r.bad(&key, format!("{}: {}", error.key, error.reason), error.advice)
        })?;
        let is_misspelled = |option: &&String| broker_key(option).is_none() && resembles_trust_store(option);
        if let Some(option) = options.keys().find(is_misspelled).filter(|_| tls.trust.is_none()) {
            let key = jaas_key(self.listener, Mechanism::OAuthBearer);
            let reason = format!("the option {option} is unknown, so the system's CAs would be trusted");
            return Err(self.r.bad(&key, reason, "write ssl.truststore.location"));
        }
        endpoint.trust = tls.trust;
        endpoint.connect_max =
            self.timeout(broker::SASL_LOGIN_CONNECT_TIMEOUT_MS)?.unwrap_or(endpoint.connect_max);
        endpoint.read_max = self.timeout(broker::SASL_LOGIN_READ_TIMEOUT_MS)?.unwrap_or(endpoint.read_max);
        Ok(endpoint)
    }
}

#[cfg(test)]
mod tests {
    use ottla_transport::tls::Store;

    use super::*;
    use crate::config::notices::{self, Notice};
    use crate::config::{Source, StaticSettings};

    /// As a broker of Kafka has it.
    const KAFKAS: &str = "listeners=OUT://:9092
        listener.name.out.oauthbearer.sasl.jaas.config=OAuthBearerLoginModule required ssl.truststore.location=\"/ca\";
        listener.name.out.oauthbearer.sasl.server.callback.handler.class=\
            org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler
        listener.name.out.oauthbearer.sasl.oauthbearer.jwks.endpoint.url=https://idp/keys
        listener.name.out.sasl.oauthbearer.jwks.endpoint.url=https://other/keys
        listener.name.out.sasl.oauthbearer.expected.audience=kafka, streams
        sasl.oauthbearer.expected.audience=other
        sasl.oauthbearer.expected.issuer=https://idp";

    fn settings(changes: &str) -> StaticSettings {
        let mut settings = StaticSettings::default();
        for (key, value) in KAFKAS.lines().chain(changes.lines()).filter_map(|line| line.split_once('=')) {
            settings.set(key.trim(), value, Source::Override);
        }
        settings
    }

    fn changed(changes: &str) -> Result<OAuthConfig, String> {
        read(&Reader::new(&settings(changes)).unwrap(), "OUT").map_err(|error| error.to_string())
    }

    #[test]
    fn the_most_specific_oauth_setting_counts() {
        let OAuthConfig { jwks, issuer, audiences, clock_skew, user_claim, .. } = changed("").unwrap();
        assert_eq!(jwks.endpoint.to_string(), "https://idp/keys");
        assert_eq!(jwks.endpoint.trust, Some(Store::file("/ca")));
        assert_eq!((issuer.unwrap(), audiences.join("|")), ("https://idp".into(), "kafka|streams".into()));
        assert_eq!((jwks.refresh.as_secs(), clock_skew.as_secs(), &*user_claim), (3600, 30, "sub"));
        assert_eq!(notices::of(&settings("")), []);
        let eager = changed("sasl.oauthbearer.jwks.endpoint.refresh.ms=-1").unwrap();
        assert_eq!(eager.jwks.refresh, PAUSE_MIN);
    }

    #[test]
    fn oauth_needs_keys_issuer_and_audience() {
        let own = "listener.name.out.oauthbearer.sasl";
        for (change, why) in [
            ("oauthbearer.jwks.endpoint.url=", "unsigned tokens are not accepted"),
            ("oauthbearer.jwks.endpoint.url=idp/keys", "not an https:, http: or file: URL"),
            ("oauthbearer.expected.issuer= ", "sasl.oauthbearer.allow.unverified.issuer"),
            ("oauthbearer.expected.audience= , ", "sasl.oauthbearer.allow.unverified.audience"),
            ("oauthbearer.clock.skew.seconds=soon", "not a valid value"),
            ("jaas.config=M required ssl.truststore.locaton=\"/ca\";", "ssl.truststore.locaton is unknown"),
            ("server.callback.handler.class=our.Handler", "cannot load Java classes"),
            ("oauthbearer.jwt.validator.class=our.Validator", "cannot load Java classes"),
        ] {
            let error = changed(&format!("{own}.{change}")).unwrap_err();
            assert!(error.contains(why), "{change}: {error}");
        }
        let waived = "sasl.oauthbearer.allow.unverified.issuer=TRUE";
        assert!(changed(waived).unwrap().issuer.is_some(), "one that is set is still verified");
        assert_eq!(changed(&format!("{waived}\nsasl.oauthbearer.expected.issuer=")).unwrap().issuer, None);
    }

    #[test]
    fn oauth_on_a_controller_listener_is_noticed() {
        let key = "listener.name.nodes.sasl.enabled.mechanisms";
        let notices =
            notices::of(&settings(&format!("controller.listener.names=NODES\n{key}=PLAIN,OAUTHBEARER")));
        assert_eq!(notices, [Notice::TokensAmongNodes { key: key.into(), origin: "--override".into() }]);
    }

    #[test]
    fn an_unsupported_groups_claim_prevents_the_start() {
        let with = |path| changed(&format!("ottla.oauthbearer.groups.claim.name={path}"));
        assert_eq!(with("$.groups[*]").unwrap().groups_claim.as_deref(), Some("groups"));
        assert!(with("$..groups").unwrap_err().contains("not a path to one claim"));
    }
}
