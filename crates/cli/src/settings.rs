//! Determines the settings. In order of precedence: the command line, a profile named there, the environment, a profile
//! named there, the file's default profile, and built-in defaults.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use clap::ValueEnum;
use ottla_admin::units;
use ottla_client_sdk::{Client, ClientOptions, OAuthLogin, SaslLogin, Tls};
use ottla_protocol::settings::{properties, typed};
use ottla_transport::tls::TlsOptions;
use serde::{Deserialize, Serialize};

use crate::failure::unreadable;
use crate::login::{self, Encryption, Login, Mechanism, SecurityArgs};
use crate::msk::MskIam;
use crate::oauth::{ClientCredentials, TokenSource};
use crate::options::{Color, GlobalArgs, OutputFormat};
use crate::output::{Column, OutputWriter, remark};
use crate::platform;
use crate::registry::{RegistryArgs, RegistryLogin, RegistrySettings, Secret};

const BOOTSTRAP: &str = "127.0.0.1:9092";
const TIMEOUT: Duration = Duration::from_secs(15);
/// The time limit of `ottla health`.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a copy waits for brokers that restart, for one answer of theirs, and for them to learn of a new topic.
const COPY_CALL_MAX: Duration = Duration::from_secs(300);
const COPY_REQUEST_MAX: Duration = Duration::from_secs(30);
const COPY_UNKNOWN_TOPIC_MAX: Duration = Duration::from_secs(5);

/// The configuration file.
#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct File {
    /// The profile to use if none is named.
    default_profile: Option<String>,
    #[serde(default)]
    profiles: BTreeMap<String, Profile>,
}

/// A named set of settings.
#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct Profile {
    bootstrap: Option<String>,
    output: Option<OutputFormat>,
    timeout: Option<String>,
    user: Option<String>,
    mechanism: Option<Mechanism>,
    password: Option<String>,
    password_file: Option<PathBuf>,
    command_config: Option<PathBuf>,
    #[serde(default)]
    tls: bool,
    ca: Option<PathBuf>,
    ca_password: Option<String>,
    ca_password_file: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key_file: Option<PathBuf>,
    key_password: Option<String>,
    key_password_file: Option<PathBuf>,
    oauth_endpoint: Option<String>,
    oauth_client_id: Option<String>,
    oauth_secret: Option<String>,
    oauth_secret_file: Option<PathBuf>,
    oauth_scope: Option<String>,
    oauth_ca: Option<PathBuf>,
    oauth_token_file: Option<PathBuf>,
    registry: Option<String>,
    registry_user: Option<String>,
    registry_password: Option<String>,
    registry_password_file: Option<PathBuf>,
    registry_token_file: Option<PathBuf>,
    registry_ca: Option<PathBuf>,
}

/// The variables of this command.
const VARIABLES: [&str; 20] = [
    "OTTLA_BOOTSTRAP",
    "OTTLA_PROFILE",
    "OTTLA_CONFIG",
    "OTTLA_USER",
    "OTTLA_PASSWORD",
    "OTTLA_CA_PASSWORD",
    "OTTLA_KEY_PASSWORD",
    "OTTLA_NEW_PASSWORD",
    "OTTLA_OAUTH_ENDPOINT",
    "OTTLA_OAUTH_CLIENT_ID",
    "OTTLA_OAUTH_SECRET",
    "OTTLA_OAUTH_SCOPE",
    "OTTLA_OAUTH_TOKEN",
    "OTTLA_REGISTRY_URL",
    "OTTLA_REGISTRY_USER",
    "OTTLA_REGISTRY_PASSWORD",
    "OTTLA_REGISTRY_TOKEN",
    "OTTLA_CATALOG_TOKEN",
    "OTTLA_CATALOG_SECRET",
    "OTTLA_CATALOG_HEADERS",
];

/// A variable, without the carriage return of a script from Windows. An empty one counts as unset.
pub fn variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?;
    Some(value.trim_end_matches('\r').to_owned()).filter(|value| !value.is_empty())
}

/// Names the variables that were probably meant for this command, but have no effect.
pub fn remark_on_misspelled_variables() {
    for (name, _) in std::env::vars_os() {
        let name = name.to_string_lossy();
        let longer = || VARIABLES.into_iter().find(|known| name.starts_with(known) && name != *known);
        let meant = typed::misspelled(&name, &VARIABLES).or_else(longer);
        if let Some(meant) = meant.filter(|meant| variable(meant).is_none()) {
            remark(&format!("ottla: {name} is ignored: did you mean {meant}?"));
        }
    }
}

/// The text of a file, in whichever encoding it was saved.
///
/// # Errors
/// When it cannot be read, is very large, or is not text.
pub fn read_text(path: &Path) -> Result<String> {
    const BYTES_MAX: u64 = 64 << 20;
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| {
        std::io::Read::read_to_end(&mut std::io::Read::take(file, BYTES_MAX + 1), &mut bytes)
    });
    read.with_context(|| unreadable(path.display()))?;
    anyhow::ensure!(
        bytes.len() as u64 <= BYTES_MAX,
        "{}: the file is larger than {} MiB",
        path.display(),
        BYTES_MAX >> 20
    );
    ottla_protocol::text::decode(&bytes).with_context(|| path.display().to_string())
}

/// The environment variables that are used.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    bootstrap: Option<String>,
    profile: Option<String>,
    config: Option<String>,
    config_home: Option<String>,
    home: Option<String>,
    user: Option<String>,
    password: Option<String>,
    ca_password: Option<String>,
    key_password: Option<String>,
    oauth_endpoint: Option<String>,
    oauth_client_id: Option<String>,
    oauth_secret: Option<String>,
    oauth_scope: Option<String>,
    oauth_token: Option<String>,
    registry: Option<String>,
    registry_user: Option<String>,
    registry_password: Option<String>,
    registry_token: Option<String>,
}

impl Environment {
    /// Those of this process.
    pub fn of_process() -> Environment {
        let plain = |name| Some(typed::plain(&variable(name)?).to_owned()).filter(|text| !text.is_empty());
        Environment {
            bootstrap: plain("OTTLA_BOOTSTRAP"),
            profile: plain("OTTLA_PROFILE"),
            config: variable("OTTLA_CONFIG"),
            config_home: variable("XDG_CONFIG_HOME"),
            home: variable(platform::HOME_VARIABLE),
            user: plain("OTTLA_USER"),
            password: variable("OTTLA_PASSWORD"),
            ca_password: variable("OTTLA_CA_PASSWORD"),
            key_password: variable("OTTLA_KEY_PASSWORD"),
            oauth_endpoint: plain("OTTLA_OAUTH_ENDPOINT"),
            oauth_client_id: plain("OTTLA_OAUTH_CLIENT_ID"),
            oauth_secret: variable("OTTLA_OAUTH_SECRET"),
            oauth_scope: plain("OTTLA_OAUTH_SCOPE"),
            oauth_token: variable("OTTLA_OAUTH_TOKEN"),
            registry: plain("OTTLA_REGISTRY_URL"),
            registry_user: plain("OTTLA_REGISTRY_USER"),
            registry_password: variable("OTTLA_REGISTRY_PASSWORD"),
            registry_token: variable("OTTLA_REGISTRY_TOKEN"),
        }
    }

    /// The path of the file, and whether it has to exist.
    pub fn file(&self) -> Option<(PathBuf, bool)> {
        if let Some(path) = &self.config {
            return Some((typed::path(path), true));
        }
        let home = self.config_home.as_ref().map(typed::path);
        let home = home.or_else(|| Some(Path::new(self.home.as_ref()?).join(".config")))?;
        Some((home.join("ottla/config.toml"), false))
    }
}

/// How one source of settings says to log in.
#[derive(Clone)]
enum Way {
    Token(TokenSource),
    ClientCredentials,
    Password,
}

impl Way {
    fn of(token: Option<TokenSource>, client: [&Option<String>; 2], user: &Option<String>) -> Option<Way> {
        let client = client.into_iter().any(Option::is_some).then_some(Way::ClientCredentials);
        token.map(Way::Token).or(client).or(user.is_some().then_some(Way::Password))
    }
}

/// The sources of settings.
struct Sources<'a> {
    security: &'a SecurityArgs,
    profile: &'a Profile,
    environment: &'a Environment,
    /// The profile was named on the command line, and so takes precedence over the environment.
    is_near: bool,
}

impl Sources<'_> {
    fn nearest<T: Clone>(
        &self,
        said: &Option<T>,
        of_profile: &Option<T>,
        of_environment: &Option<T>,
    ) -> Option<T> {
        let (first, second) =
            if self.is_near { (of_profile, of_environment) } else { (of_environment, of_profile) };
        said.as_ref().or(first.as_ref()).or(second.as_ref()).cloned()
    }

    /// A password, from a file or as text. `of_profile` is `None` if the profile's password is for something else.
    fn password(
        &self,
        said: &Option<PathBuf>,
        of_profile: Option<(&Option<String>, &Option<PathBuf>)>,
        of_environment: &Option<String>,
    ) -> Result<Option<String>> {
        let read = |file: &Option<PathBuf>| file.as_deref().map(login::read).transpose();
        let said = read(said)?;
        let of_profile = match of_profile {
            Some((Some(password), _)) => Some(password.clone()),
            Some((None, file)) => read(file)?,
            None => None,
        };
        Ok(self.nearest(&said, &of_profile, of_environment))
    }

    /// `of_file` is the mechanism in Kafka's own settings.
    fn login(&self, of_file: Option<Mechanism>) -> Result<Option<Login>> {
        let Sources { security, profile, environment, .. } = self;
        let Some(user) = self.nearest(&security.user, &profile.user, &environment.user) else {
            return Ok(None);
        };
        let is_of_profile = profile.user.as_ref() == Some(&user);
        let of_profile = is_of_profile.then_some((&profile.password, &profile.password_file));
        let password = self.password(&security.password_file, of_profile, &environment.password)?;
        let mechanism = security.mechanism.or(profile.mechanism).or(of_file).unwrap_or_default();
        Ok(Some(Login { user, mechanism, password }))
    }

    /// `None` if the nearest source that says how to log in names a user, or if none does.
    fn tokens(&self) -> Result<Option<TokenSource>> {
        let Sources { security, profile, environment, .. } = self;
        let said = &security.oauth;
        let file = |path: &Option<PathBuf>| path.as_ref().map(typed::path).map(TokenSource::File);
        let text = environment.oauth_token.clone().map(TokenSource::Text);
        let way = self.nearest(
            &Way::of(
                file(&said.oauth_token_file),
                [&said.oauth_endpoint, &said.oauth_client_id],
                &security.user,
            ),
            &Way::of(
                file(&profile.oauth_token_file),
                [&profile.oauth_endpoint, &profile.oauth_client_id],
                &profile.user,
            ),
            &Way::of(text, [&environment.oauth_endpoint, &environment.oauth_client_id], &environment.user),
        );
        Ok(match way {
            Some(Way::Token(source)) => Some(source),
            Some(Way::ClientCredentials) => Some(TokenSource::Provider(self.client_credentials()?)),
            Some(Way::Password) | None => None,
        })
    }

    fn client_credentials(&self) -> Result<ClientCredentials> {
        let Sources { security, profile, environment, .. } = self;
        let said = &security.oauth;
        let endpoint =
            self.nearest(&said.oauth_endpoint, &profile.oauth_endpoint, &environment.oauth_endpoint);
        let client_id =
            self.nearest(&said.oauth_client_id, &profile.oauth_client_id, &environment.oauth_client_id);
        // The profile's secret must not be sent to another provider.
        let is_of_profile = endpoint == profile.oauth_endpoint && client_id == profile.oauth_client_id;
        let of_profile = is_of_profile.then_some((&profile.oauth_secret, &profile.oauth_secret_file));
        Ok(ClientCredentials {
            endpoint: endpoint.context("use --oauth-endpoint URL, or set OTTLA_OAUTH_ENDPOINT")?,
            client_id: client_id.context("use --oauth-client-id ID, or set OTTLA_OAUTH_CLIENT_ID")?,
            secret: self.password(&said.oauth_secret_file, of_profile, &environment.oauth_secret)?,
            scope: self
                .nearest(&said.oauth_scope, &profile.oauth_scope, &environment.oauth_scope)
                .unwrap_or_default(),
            ca: said.oauth_ca.as_ref().or(profile.oauth_ca.as_ref()).map(typed::path),
        })
    }

    /// A profile's registry counts only with its cluster: `ottla -b OTHER schema delete` must not delete in it.
    fn registry(
        &self,
        said: &RegistryArgs,
        is_cluster_of_profile: bool,
        timeout: Duration,
    ) -> Option<RegistrySettings> {
        let Sources { profile, environment, .. } = self;
        let of_profile = profile.registry.clone().filter(|_| is_cluster_of_profile || self.is_near);
        let url = self.nearest(&said.registry, &of_profile, &environment.registry)?;
        // The profile's secrets must not be sent to another registry.
        let nothing = Profile::default();
        let profile = if profile.registry.as_ref() == Some(&url) { profile } else { &nothing };
        let file = |path: &Option<PathBuf>| path.clone().map(Secret::File);
        let text = |text: &Option<String>| text.clone().map(Secret::Text);
        let login = |token: Option<Secret>, user: &Option<String>| {
            token.map(RegistryLogin::Token).or(user.clone().map(RegistryLogin::User))
        };
        Some(RegistrySettings {
            url: typed::plain(&url).to_owned(),
            login: self.nearest(
                &login(file(&said.registry_token_file), &said.registry_user),
                &login(file(&profile.registry_token_file), &profile.registry_user),
                &login(text(&environment.registry_token), &environment.registry_user),
            ),
            password: self.nearest(
                &file(&said.registry_password_file),
                &text(&profile.registry_password).or(file(&profile.registry_password_file)),
                &text(&environment.registry_password),
            ),
            ca: said.registry_ca.as_ref().or(profile.registry_ca.as_ref()).map(typed::path),
            timeout,
        })
    }

    fn encryption(&self) -> Result<Option<Encryption>> {
        let Sources { security, profile, environment, .. } = self;
        let ca = security.ca.as_ref().or(profile.ca.as_ref());
        let of_profile = security.ca.is_none().then_some((&profile.ca_password, &profile.ca_password_file));
        let ca_password = self.password(&security.ca_password_file, of_profile, &environment.ca_password)?;
        // A certificate and its key have to come from the same source.
        let is_of_profile = security.certificate.is_none();
        let (certificate, key_file) = match is_of_profile {
            true => (&profile.certificate, &profile.key_file),
            false => (&security.certificate, &security.key_file),
        };
        let of_profile = is_of_profile.then_some((&profile.key_password, &profile.key_password_file));
        let key_password =
            self.password(&security.key_password_file, of_profile, &environment.key_password)?;
        let has_tls = security.tls || profile.tls || ca.is_some() || certificate.is_some();
        Ok(has_tls.then(|| Encryption {
            ca: ca.map(typed::path),
            ca_password,
            certificate: certificate.as_ref().map(typed::path),
            key_file: key_file.as_ref().map(typed::path),
            key_password,
        }))
    }
}

/// The effective settings.
#[derive(Clone)]
pub struct Settings {
    /// Addresses of brokers, separated by commas.
    pub bootstrap: String,
    /// The profile, unless the addresses come from elsewhere.
    pub profile: Option<String>,
    /// The output format.
    pub output: OutputFormat,
    /// How long the cluster may take to answer.
    pub timeout: Duration,
    /// The time limit, if it was set on the command line or in the profile.
    pub own_timeout: Option<Duration>,
    /// Credentials, which take precedence over `properties`.
    pub login: Option<Login>,
    /// Likewise; never set together with `login`.
    tokens: Option<TokenSource>,
    /// TLS settings, each of which takes precedence over its like in `properties`.
    encryption: Option<Encryption>,
    /// Another schema registry than the cluster's own.
    pub registry: Option<RegistrySettings>,
    /// Kafka's own settings, with the name of their file.
    properties: Option<(PathBuf, String)>,
    /// What `properties` say about IAM, if they authenticate with it.
    iam: Option<MskIam>,
    /// Addresses and time limit from the command line, which take precedence over `properties`.
    said: (Option<String>, Option<Duration>),
}

impl Settings {
    /// The partitioner in the client configuration file, by the key of librdkafka, kcat or the Java client.
    pub fn partitioner(&self) -> Option<String> {
        let keys = ["partitioner", "topic.partitioner", "partitioner.class"];
        let entries = properties::parse(&self.properties.as_ref()?.1).ok()?;
        let entry = entries.iter().rfind(|entry| keys.contains(&entry.key.as_str()))?;
        Some(typed::plain(&entry.value).to_owned()).filter(|name| !name.is_empty())
    }

    /// Determines the effective settings.
    ///
    /// # Errors
    /// A file that cannot be read; a profile that does not exist.
    pub fn resolve(global: &GlobalArgs, environment: &Environment) -> Result<Settings> {
        let (path, file) = read(environment)?;
        Settings::with_file(global, environment, path.as_deref(), &file)
    }

    /// The settings of a migration's source. Other options, the variables and the default profile are the target's: its
    /// credentials must not reach the source.
    ///
    /// # Errors
    /// The same as for [`Settings::resolve`].
    pub fn of_source(
        bootstrap: Option<String>,
        profile: Option<String>,
        command_config: Option<PathBuf>,
        timeout: Option<Duration>,
        environment: &Environment,
    ) -> Result<Settings> {
        let (path, file) = read(environment)?;
        let file = File { default_profile: None, ..file };
        // A properties file without addresses does not mean this machine.
        let nothing =
            Environment { bootstrap: profile.is_none().then(String::new), ..Environment::default() };
        let security = SecurityArgs { command_config, ..SecurityArgs::default() };
        let registry = RegistryArgs::default();
        let global =
            GlobalArgs { bootstrap, profile, output: None, timeout, color: Color::Auto, security, registry };
        Settings::with_file(&global, &nothing, path.as_deref(), &file)
    }

    fn with_file(
        global: &GlobalArgs,
        environment: &Environment,
        path: Option<&Path>,
        file: &File,
    ) -> Result<Settings> {
        let named =
            global.profile.as_ref().or(environment.profile.as_ref()).or(file.default_profile.as_ref());
        let profile = match named {
            None => Profile::default(),
            Some(name) => file.profiles.get(name).cloned().ok_or_else(|| {
                let known: Vec<&str> = file.profiles.keys().map(String::as_str).collect();
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                anyhow!("there is no profile {name} in {}: there are {known}", shown(path))
            })?,
        };
        let sources = Sources {
            security: &global.security,
            profile: &profile,
            environment,
            is_near: global.profile.is_some(),
        };
        let of_profile = profile.timeout.as_deref().map(typed::plain).map(units::parse_duration).transpose();
        let of_profile = of_profile.map_err(|error| anyhow!("profile: timeout: {error}"))?;
        let own_timeout = global.timeout.or(of_profile);
        let properties = global.security.command_config.as_ref().or(profile.command_config.as_ref());
        let properties = properties.map(typed::path).map(|path| read_text(&path).map(|text| (path, text)));
        let mut properties = properties.transpose()?;
        let iam = properties.as_ref().and_then(|(_, text)| MskIam::find(text));
        if let (Some((_, text)), Some(_)) = (&mut properties, &iam) {
            *text = MskIam::for_client(text);
        }
        let mechanism = properties.as_ref().and_then(|(_, text)| mechanism_in(text));
        let tokens = sources.tokens()?;
        let bootstrap = sources.nearest(&global.bootstrap, &profile.bootstrap, &environment.bootstrap);
        let is_of_profile = bootstrap == profile.bootstrap && global.security.command_config.is_none();
        Ok(Settings {
            bootstrap: bootstrap.unwrap_or_else(|| BOOTSTRAP.to_owned()),
            profile: named.filter(|_| is_of_profile).cloned(),
            output: global.output.or(profile.output).unwrap_or_default(),
            timeout: own_timeout.unwrap_or(TIMEOUT),
            own_timeout,
            login: if tokens.is_none() { sources.login(mechanism)? } else { None },
            tokens,
            encryption: sources.encryption()?,
            registry: sources.registry(&global.registry, is_of_profile, own_timeout.unwrap_or(TIMEOUT)),
            properties,
            iam,
            said: (global.bootstrap.clone(), global.timeout),
        })
    }

    /// The same for `ottla health`, which has a shorter default time limit.
    pub fn of_probe(self) -> Settings {
        Settings { timeout: self.own_timeout.unwrap_or(PROBE_TIMEOUT), ..self }
    }

    /// Lengthens the time limits of `options` for a copy, unless the command line has set one.
    pub fn patient(&self, options: ClientOptions) -> ClientOptions {
        if self.said.1.is_some() {
            return options;
        }
        options
            .connect_max(CONNECT_MAX.max(self.timeout / 3))
            .request_max(COPY_REQUEST_MAX.max(self.timeout))
            .call_max(COPY_CALL_MAX.max(self.timeout))
            .unknown_topic_max(COPY_UNKNOWN_TOPIC_MAX)
    }

    /// The options of the client.
    ///
    /// # Errors
    /// Invalid settings of Kafka's; a missing password without a terminal to ask on.
    pub fn client(&self) -> Result<ClientOptions> {
        let within = |options, limit| within(options, limit, self.bootstrap.split(',').count());
        let mut options = within(Client::options(&self.bootstrap).client_id("ottla-cli"), self.timeout);
        let login = self.login.as_ref().map(Login::complete).transpose()?;
        let oauth = match &self.tokens {
            Some(tokens) => Some(tokens.complete()?),
            None if login.is_none() => self.iam_login()?,
            None => None,
        };
        let with_login = |options: ClientOptions| match (&login, &oauth) {
            (Some(login), _) => options.login(login.clone()),
            (None, Some(oauth)) => options.oauth(oauth.clone()),
            (None, None) => options,
        };
        let mut tls = self.encryption.as_ref().map(Encryption::complete).transpose()?;
        let with_tls = |options, tls: &Option<Tls>| tls.iter().cloned().fold(options, ClientOptions::tls);
        if let Some((path, text)) = &self.properties {
            let name = || path.display().to_string();
            // The file may leave out the credentials and the protocol.
            options = with_login(with_tls(options, &tls)).properties(text).with_context(name)?;
            tls = tls.map(|tls| tls.or_properties(text)).transpose().with_context(name)?;
            if let Some(bootstrap) = &self.said.0 {
                options = options.bootstrap(bootstrap);
            }
            if let Some(timeout) = self.said.1 {
                options = within(options, timeout);
            }
        }
        Ok(with_login(with_tls(options, &tls)))
    }

    fn iam_login(&self) -> Result<Option<OAuthLogin>> {
        let (Some(iam), Some((path, _))) = (&self.iam, &self.properties) else { return Ok(None) };
        let login = iam.login(&self.addresses()?, ottla_bucket::environment());
        login.map(Some).with_context(|| path.display().to_string())
    }

    /// The first address of a broker, without asking for any password.
    ///
    /// # Errors
    /// Invalid addresses or settings of Kafka's.
    pub fn first_address(&self) -> Result<String> {
        Ok(self.addresses()?[0].clone())
    }

    /// The TLS settings of the client, without asking for the password of any user.
    ///
    /// # Errors
    /// Invalid settings of Kafka's; a key's missing password without a terminal to ask on.
    pub fn tls(&self) -> Result<Option<TlsOptions>> {
        // It stands in for credentials that the file leaves out, and is never sent.
        let nobody =
            Login { user: String::new(), mechanism: Mechanism::Plain, password: Some(String::new()) };
        let settings = Settings { login: Some(nobody), tokens: None, ..self.clone() };
        settings.client().map(ottla_client_sdk::internals::tls_options)
    }

    fn addresses(&self) -> Result<Vec<String>> {
        let mut options = Client::options(&self.bootstrap);
        if let (Some((path, text)), None) = (&self.properties, &self.said.0) {
            // It stands in for credentials that the file leaves out, and is never sent.
            let nobody = SaslLogin::plain("", "");
            options = options.login(nobody).properties(text).with_context(|| path.display().to_string())?;
        }
        Ok(options.addresses()?.to_vec())
    }
}

/// How long to look for a missing topic, which may just have been created at another broker.
const UNKNOWN_TOPIC_MAX: Duration = Duration::from_secs(1);
/// Connecting to one broker leaves time for two others, but with fewer addresses it may take this long in any case.
const CONNECT_MAX: Duration = Duration::from_secs(5);

fn within(options: ClientOptions, limit: Duration, addresses: usize) -> ClientOptions {
    options
        .connect_max((limit / addresses.clamp(1, 3) as u32).min(CONNECT_MAX.max(limit / 3)))
        .request_max(limit)
        .call_max(limit)
        .unknown_topic_max(UNKNOWN_TOPIC_MAX.min(limit))
}

/// The mechanism in Kafka's own settings. Errors in these are reported when they are applied.
fn mechanism_in(text: &str) -> Option<Mechanism> {
    let is_mechanism =
        |entry: &&properties::Entry| ["sasl.mechanism", "sasl.mechanisms"].contains(&entry.key.as_str());
    let entries = properties::parse(text).ok()?;
    // The last one counts.
    let entry = entries.iter().rfind(is_mechanism)?;
    Mechanism::from_str(typed::plain(&entry.value), true).ok()
}

fn shown(path: Option<&Path>) -> String {
    path.map_or_else(
        || "the configuration file (HOME is not set)".to_owned(),
        |path| path.display().to_string(),
    )
}

fn read(environment: &Environment) -> Result<(Option<PathBuf>, File)> {
    let Some((path, is_needed)) = environment.file() else { return Ok((None, File::default())) };
    let text = match std::fs::read(&path) {
        Ok(bytes) => ottla_protocol::text::decode(&bytes).with_context(|| path.display().to_string())?,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && !is_needed => {
            return Ok((Some(path), File::default()));
        }
        Err(error) => bail!("{}: {error}: correct OTTLA_CONFIG, or the file's permissions", path.display()),
    };
    let file = parse(&path, &text)?;
    Ok((Some(path), file))
}

/// Checks the text of a configuration file.
///
/// # Errors
/// The first line that is wrong.
pub fn check(path: &Path, text: &str) -> Result<()> {
    parse(path, text).map(drop)
}

fn parse(path: &Path, text: &str) -> Result<File> {
    toml::from_str(text).map_err(|error| {
        let line = 1 + text[..error.span().map_or(0, |span| span.start)].matches('\n').count();
        // The parser's other messages quote the file, which may contain a password.
        let what = match error.message() {
            what if what.starts_with("unknown field") || what.starts_with("unknown variant") => {
                let names: Vec<&str> = what.split('`').skip(1).step_by(2).collect();
                match names.split_first().and_then(|(name, known)| typed::misspelled(name, known)) {
                    Some(meant) => format!(
                        "{}: did you mean `{meant}`?",
                        what.split(", expected").next().unwrap_or(what)
                    ),
                    None => what.to_owned(),
                }
            }
            _ => "write NAME = \"TEXT\", each name once".to_owned(),
        };
        anyhow!("{}: line {line}: {what}", path.display())
    })
}

/// A profile as it is shown.
#[derive(Serialize)]
struct Row<'a> {
    profile: &'a str,
    is_default: bool,
    bootstrap: Option<&'a str>,
    timeout: Option<&'a str>,
    user: Option<&'a str>,
}

/// Shows the profiles.
///
/// # Errors
/// A file that cannot be read.
pub fn show_profiles(environment: &Environment, out: &mut OutputWriter) -> Result<()> {
    let (path, file) = read(environment)?;
    let rows: Vec<Row> = file
        .profiles
        .iter()
        .map(|(name, profile)| Row {
            profile: name,
            is_default: file.default_profile.as_ref() == Some(name),
            bootstrap: profile.bootstrap.as_deref(),
            timeout: profile.timeout.as_deref(),
            user: profile.user.as_deref(),
        })
        .collect();
    let columns = [
        Column::new("profile", "PROFILE"),
        Column::new("is_default", "DEFAULT"),
        Column::new("bootstrap", "BOOTSTRAP"),
        Column::new("timeout", "TIMEOUT"),
        Column::new("user", "USER"),
    ];
    let empty = format!(
        "no profiles in {}; write for example:\n\ndefault-profile = \"local\"\n\n[profiles.local]\nbootstrap = \"{BOOTSTRAP}\"",
        shown(path.as_deref())
    );
    Ok(out.rows(&columns, &rows, &empty)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    const FILE: &str = r#"
default-profile = "local"
[profiles.local]
bootstrap = "local:1"
timeout = "3s"
registry = "http://local:2"
registry-user = "me"
registry-password = "of local"
[profiles.far]
bootstrap = "far:1,far:2"
output = "json"
[profiles.known]
ca = "ca.p12"
ca-password = "of ca.p12"
certificate = "own.p12"
key-password = "of own.p12"
[profiles.app]
oauth-endpoint = "https://idp/token"
oauth-client-id = "app"
oauth-secret = "of app"
"#;

    fn resolve(arguments: &[&str], environment: &[(&str, &str)]) -> Result<Settings> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("config.toml");
        std::fs::write(&path, FILE)?;
        let of =
            |name| environment.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned());
        let environment = Environment {
            config: Some(path.display().to_string()),
            bootstrap: of("OTTLA_BOOTSTRAP"),
            profile: of("OTTLA_PROFILE"),
            key_password: of("OTTLA_KEY_PASSWORD"),
            oauth_token: of("OTTLA_OAUTH_TOKEN"),
            ..Environment::default()
        };
        let arguments = ["ottla"].iter().chain(arguments).chain(&["health"]);
        Settings::resolve(&crate::options::Options::try_parse_from(arguments)?.global, &environment)
    }

    #[test]
    fn what_is_said_nearest_counts() -> Result<()> {
        assert_eq!(resolve(&[], &[])?.bootstrap, "local:1");
        assert_eq!(resolve(&[], &[])?.timeout, Duration::from_secs(3));
        assert_eq!(resolve(&[], &[("OTTLA_PROFILE", "far")])?.bootstrap, "far:1,far:2");
        assert_eq!(resolve(&[], &[("OTTLA_BOOTSTRAP", "env:1")])?.bootstrap, "env:1");
        assert_eq!(resolve(&["--profile", "far"], &[("OTTLA_BOOTSTRAP", "env:1")])?.bootstrap, "far:1,far:2");
        assert_eq!(resolve(&["--profile", "far", "-b", "x:1"], &[])?.bootstrap, "x:1");
        assert_eq!(resolve(&["--profile", "far"], &[])?.output, OutputFormat::Json);
        assert_eq!(resolve(&["--profile", "far", "--output", "text"], &[])?.output, OutputFormat::Text);
        assert_eq!(resolve(&["--timeout", "1s"], &[])?.timeout, Duration::from_secs(1));
        assert_eq!(resolve(&[], &[])?.own_timeout, Some(Duration::from_secs(3)));
        assert_eq!(resolve(&["--profile", "far"], &[])?.own_timeout, None);
        Ok(())
    }

    #[test]
    fn a_profile_has_its_registry_for_its_cluster_and_its_login_for_its_registry() -> Result<()> {
        let registry = |arguments| -> Result<_> {
            let registry = resolve(arguments, &[])?.registry;
            Ok(registry.map(|it| (it.url, it.login.is_some() || it.password.is_some())))
        };
        assert_eq!(registry(&[])?, Some(("http://local:2".to_owned(), true)));
        assert_eq!(registry(&["--registry", "http://other"])?, Some(("http://other".to_owned(), false)));
        assert_eq!(registry(&["-b", "other:1"])?, None);
        Ok(())
    }

    #[test]
    fn a_profile_names_only_the_cluster_at_its_own_addresses() -> Result<()> {
        assert_eq!(resolve(&[], &[])?.profile.as_deref(), Some("local"));
        assert_eq!(resolve(&["--profile", "far", "-b", "x:1"], &[])?.profile, None);
        assert_eq!(resolve(&[], &[("OTTLA_BOOTSTRAP", "env:1")])?.profile, None);
        Ok(())
    }

    #[test]
    fn a_password_opens_only_what_is_named_with_it() -> Result<()> {
        let passwords = |arguments: &[&str], environment: &[(&str, &str)]| -> Result<[Option<String>; 2]> {
            let encryption =
                resolve(&[&["--profile", "known"][..], arguments].concat(), environment)?.encryption;
            Ok(encryption.map_or([None, None], |it| [it.ca_password, it.key_password]))
        };
        let [of_ca, of_key] = ["of ca.p12", "of own.p12"].map(|text| Some(text.to_owned()));
        assert_eq!(passwords(&[], &[("OTTLA_KEY_PASSWORD", "far")])?, [of_ca.clone(), of_key.clone()]);
        assert_eq!(passwords(&["--ca", "other"], &[])?, [None, of_key]);
        let other = ["--certificate", "other"];
        assert_eq!(passwords(&other, &[])?, [of_ca.clone(), None]);
        assert_eq!(passwords(&other, &[("OTTLA_KEY_PASSWORD", "near")])?, [of_ca, Some("near".to_owned())]);
        assert!(resolve(&[], &[])?.encryption.is_none());
        Ok(())
    }

    #[test]
    fn the_nearest_way_to_log_in_counts_and_an_oauth_secret_stays_with_its_provider() -> Result<()> {
        let way = |arguments: &[&str], environment: &[(&str, &str)]| -> Result<String> {
            let settings = resolve(arguments, &[&[("OTTLA_PROFILE", "app")], environment].concat())?;
            Ok(match (settings.login, settings.tokens) {
                (Some(login), None) => login.user,
                (None, Some(TokenSource::Text(token))) => token,
                (None, Some(TokenSource::Provider(client))) => client.secret.unwrap_or_default(),
                _ => bail!("something else"),
            })
        };
        let token = [("OTTLA_OAUTH_TOKEN", "a.b.c")];
        assert_eq!([way(&[], &[])?, way(&[], &token)?], ["of app", "a.b.c"]);
        assert_eq!(way(&["--profile", "app"], &token)?, "of app");
        assert_eq!(way(&["--user", "alice"], &token)?, "alice");
        assert_eq!(way(&["--oauth-endpoint", "https://other/token"], &[])?, "");
        assert!(way(&["--user", "alice", "--oauth-client-id", "app"], &[]).is_err());
        Ok(())
    }

    #[test]
    fn who_is_said_by_an_option_logs_in_as_kafkas_own_settings_say() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("client.properties");
        // Some editors begin a file with a byte order mark.
        std::fs::write(&path, "\u{feff}sasl.mechanism=SCRAM-SHA-256\n")?;
        let file = ["--command-config", &path.display().to_string()];
        let mechanism = |arguments: &[&str]| -> Result<Option<Mechanism>> {
            let settings = resolve(&[&["--user", "alice"][..], arguments].concat(), &[])?;
            Ok(settings.login.map(|login| login.mechanism))
        };
        assert_eq!(mechanism(&[])?, Some(Mechanism::ScramSha512));
        assert_eq!(mechanism(&file)?, Some(Mechanism::ScramSha256));
        let said = [&file[..], &["--mechanism", "plain"]].concat();
        assert_eq!(mechanism(&said)?, Some(Mechanism::Plain));
        Ok(())
    }

    #[test]
    fn a_profile_that_is_not_there_names_those_that_are() {
        let error = resolve(&["--profile", "near"], &[]).map(|_| ()).unwrap_err().to_string();
        assert!(error.contains("no profile near") && error.contains("far, known, local"), "{error}");
    }

    #[test]
    fn without_a_file_the_defaults_count() -> Result<()> {
        let options = crate::options::Options::try_parse_from(["ottla", "health"])?;
        let settings = Settings::resolve(&options.global, &Environment::default())?;
        assert_eq!((settings.bootstrap.as_str(), settings.timeout), (BOOTSTRAP, TIMEOUT));
        assert_eq!(settings.of_probe().timeout, PROBE_TIMEOUT);
        assert_eq!(resolve(&["--timeout", "1m"], &[])?.of_probe().timeout, Duration::from_secs(60));
        Ok(())
    }

    #[test]
    fn the_source_of_a_migration_gets_nothing_of_the_target() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("config.toml");
        let profiles = "default-profile = 'new'\n[profiles.new]\nuser = 'admin'\npassword = 'x'\ntls = true\n\
            [profiles.old]\nbootstrap = 'old:1'\nuser = 'reader'";
        std::fs::write(&path, profiles)?;
        let set = || Some("new".to_owned());
        let environment = Environment {
            config: Some(path.display().to_string()),
            bootstrap: set(),
            profile: set(),
            user: set(),
            password: set(),
            oauth_token: set(),
            ..Environment::default()
        };
        let plain = Settings::of_source(Some("old:2".to_owned()), None, None, None, &environment)?;
        assert_eq!(plain.bootstrap, "old:2");
        assert!(plain.login.is_none() && plain.tokens.is_none() && plain.encryption.is_none());
        let named = Settings::of_source(None, Some("old".to_owned()), None, None, &environment)?;
        assert_eq!(named.bootstrap, "old:1");
        assert_eq!(named.login.map(|login| (login.user, login.password)), Some(("reader".to_owned(), None)));

        let properties = directory.path().join("client.properties");
        std::fs::write(&properties, "client.id=old")?;
        let without_address = Settings::of_source(None, None, Some(properties), None, &environment)?;
        assert!(without_address.client()?.addresses().is_err());
        Ok(())
    }

    #[test]
    fn only_the_command_line_shortens_the_patience_of_a_copy() -> Result<()> {
        for (arguments, expected) in [(&[][..], "call_max: 300s"), (&["--timeout", "2s"], "call_max: 2s")] {
            let settings = resolve(arguments, &[])?;
            let options = format!("{:?}", settings.patient(settings.client()?));
            assert!(options.contains(expected), "{options}");
        }
        Ok(())
    }

    #[test]
    fn a_long_timeout_also_counts_for_connecting() -> Result<()> {
        let options = format!("{:?}", resolve(&["--timeout", "1m"], &[])?.client()?);
        assert!(options.contains("connect_max: 20s"), "{options}");
        Ok(())
    }
}
