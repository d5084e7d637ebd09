//! TLS and login settings of this broker's listeners, which can be changed while it runs. What is set in the metadata (`listeners`, and for
//! single listeners `listener.name.NAME.ssl.*` and `.sasl.*`) goes before what the broker was started with. Unusable settings are refused
//! before they are stored. If they become unusable later, the previous ones stay in effect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::Context as _;
use ottla_broker_clients::security::authorization;
use ottla_broker_node::config::{
    BrokerConfig, ConfigError, Listener, Reader, SaslConfig, Source, StaticSettings, TlsConfig,
};
use ottla_broker_replicas::disks::logs::Logs;
use ottla_cluster::acl::Acls;
use ottla_cluster::config::keys::broker;
use ottla_cluster::config::{ConfigMap, EMPTY_CONFIG, KeyDef, concerns_listeners, listener_key};
use ottla_cluster::image::{MetadataImage, Resource};
use ottla_controller::{Controller, Settings};
use ottla_coordinator::settings::{of_controllers, server_tls};
use ottla_process::audit::principal_called;
use ottla_process::config::reader::scoped;
use ottla_process::config::{ListenerTls, Listeners, SaslListener, listeners, nodes, providers, sasl, tls};
use ottla_process::health::Health;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::settings::jaas;
use ottla_protocol::wire::Str;
use ottla_transport::server;
use ottla_transport::server::ListenerOptions;
use ottla_transport::tls::{ClientAuth, ClientTls, ServerTls, Store};
use tokio::sync::watch;

use crate::security::authentication::Authentication;
use crate::security::secrets::Secrets;

const JAAS: &str = broker::SASL_JAAS_CONFIG.name;
const HOST_CHECK: &str = broker::SSL_ENDPOINT_IDENTIFICATION_ALGORITHM.name;
/// Operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// The broker's listeners with their TLS and login settings, and its TLS settings as a client of other brokers.
pub struct ListenerSecurity {
    config: Arc<BrokerConfig>,
    secrets: Secrets,
    /// By listener. Guards nothing else.
    servers: Mutex<BTreeMap<String, Arc<ServerTls>>>,
    /// TLS configuration for connections to other brokers.
    client: Option<Arc<ClientTls>>,
    /// Index of the metadata up to which the listeners' settings are applied.
    applied: watch::Sender<i64>,
}

/// TLS and login settings of one listener.
struct ListenerSettings {
    tls: Option<ListenerTls>,
    sasl: Option<SaslListener>,
}

impl ListenerSecurity {
    /// For the bound `listeners`. `client` is the TLS configuration for connections to other brokers. Secrets are encrypted with a key in
    /// the log directories.
    #[must_use]
    pub fn new(
        config: &Arc<BrokerConfig>,
        logs: &Arc<Logs>,
        listeners: &[server::Listener],
        client: Option<Arc<ClientTls>>,
    ) -> Self {
        let tls = |listener: &server::Listener| Some((listener.name().to_string(), listener.tls()?.clone()));
        let servers = Mutex::new(listeners.iter().filter_map(tls).collect());
        let (config, secrets, applied) = (config.clone(), Secrets::new(logs), watch::Sender::new(-1));
        Self { config, secrets, servers, client, applied }
    }

    /// Logs if other brokers would refuse this one's certificate, and keeps it from being ready while that is so and there are others.
    pub fn watch_certificate(&self, images: watch::Receiver<Arc<MetadataImage>>, health: &Health) {
        let Some(client) = self.client.clone() else { return };
        let (me, listener) = (BrokerId(self.config.node_id), self.config.inter_broker_listener.clone());
        let flaw = move |image: &MetadataImage| {
            let why = client.own_flaw(&image.broker(me)?.endpoint(&listener)?.host)?;
            Some(format!("other brokers refuse this one on the listener {listener}: {why}"))
        };
        if let Some(why) = flaw(&images.borrow().clone()) {
            tracing::warn!(why, "this broker is ready only as long as it is alone");
        }
        health.set_replication_probe(move || {
            let image = images.borrow().clone();
            let has_others = image.brokers().any(|broker| broker.id != me && !broker.fenced);
            has_others.then(|| flaw(&image)).flatten()
        });
    }

    /// The listeners according to this image. If the settings are no longer usable, those of the start.
    pub fn listeners(&self, image: &MetadataImage) -> Listeners {
        self.changed(image.config(&self.resource())).unwrap_or_else(|error| {
            tracing::error!(
                %error,
                "the listeners set at run time are invalid; the broker uses those of its startup settings"
            );
            self.changed(&EMPTY_CONFIG).expect("it was started with that")
        })
    }

    /// Whether a listener requires its clients' certificates, by the settings of the start or by one that was set at run time. Reads files.
    pub fn requires_certificates(&self, image: &MetadataImage) -> bool {
        self.config.tls.listeners.values().any(|tls| tls.options.client_auth == ClientAuth::Required)
            || self.listeners(image).clients.iter().filter(|it| it.protocol.is_encrypted()).any(|listener| {
                // With invalid settings the previous ones are in effect, which may require them.
                self.read(listener, image.config(&self.resource()), image.acls())
                    .ok()
                    .and_then(|it| it.tls)
                    .is_none_or(|tls| tls.options.client_auth == ClientAuth::Required)
            })
    }

    /// Notes that the listeners' settings are applied up to this index of the metadata.
    pub(crate) fn set_applied(&self, index: i64) {
        self.applied.send_replace(index);
    }

    /// Waits until the listeners' settings are applied up to this index of the metadata.
    pub async fn applied(&self, index: i64) {
        let mut applied = self.applied.subscribe();
        // The sender is in `self`.
        applied.wait_for(|applied| *applied >= index).await.ok();
    }

    /// Applies the TLS and login settings in the metadata to these open listeners. Existing connections keep theirs. Reads files.
    pub fn apply(&self, listeners: &[Listener], image: &MetadataImage, authentication: &Authentication) {
        let set = image.config(&self.resource());
        let is_secured =
            |listener: &&Listener| listener.protocol.is_encrypted() || listener.protocol.has_logins();
        for listener in listeners.iter().filter(is_secured) {
            let name = &listener.name;
            let secured = self.read(listener, set, image.acls());
            match secured.and_then(|secured| self.change(listener, secured, authentication)) {
                Ok(false) => {}
                Ok(true) => {
                    tracing::info!(
                        listener = name,
                        "TLS or login settings have changed; they apply to new connections"
                    );
                }
                Err(why) => {
                    tracing::error!(
                        listener = name,
                        why,
                        "the TLS or login settings set at run time are invalid; the previous ones stay in effect"
                    );
                }
            }
        }
    }

    /// Binds a new listener, with its settings in the metadata. Reads files.
    ///
    /// # Errors
    /// The address is not available, or the listener lacks a setting.
    pub fn open(
        &self,
        listener: &Listener,
        image: &MetadataImage,
        authentication: &Authentication,
    ) -> Result<server::Listener, String> {
        let ListenerSettings { tls, sasl } =
            self.read(listener, image.config(&self.resource()), image.acls())?;
        let tls = tls.map(|tls| ServerTls::new(tls.options, tls.principals)).transpose();
        let tls = tls.map_err(|error| error.to_string())?;
        let bound = bind(&self.config, listener, tls.clone()).map_err(|error| format!("{error:#}"))?;
        match sasl {
            Some(sasl) => {
                authentication.change(&listener.name, sasl)?;
            }
            None => authentication.require_no_login(&listener.name),
        }
        if let Some(tls) = tls {
            self.servers().insert(listener.name.clone(), tls);
        }
        Ok(bound)
    }

    /// Checks whether this broker can apply the requested settings, and encrypts the secrets in them. Reads files. A node that `is_alone`
    /// may change its address, since no other node has to know it.
    ///
    /// # Errors
    /// The error for the client: another broker would have to check the settings, or something is unusable.
    pub fn admit(
        &self,
        image: &MetadataImage,
        authentication: &Authentication,
        resource: &mut AlterConfigsResource,
        is_alone: bool,
    ) -> Result<(), (ErrorCode, String)> {
        if !resource.configs.iter().any(|config| concerns_listeners(&config.name)) {
            return Ok(());
        }
        match Resource::from_wire(resource.resource_type, &resource.resource_name) {
            Some(Resource::Broker(BrokerId(asked))) if asked != self.config.node_id => {
                let text =
                    format!("Unexpected broker id, expected {}, but received {asked}", self.config.node_id);
                return Err((ErrorCode::InvalidRequest, text));
            }
            Some(Resource::Broker(_)) => {}
            // The controller reports what is wrong.
            Some(Resource::Topic(_) | Resource::Brokers | Resource::Group(_)) | None => return Ok(()),
        }
        let (before, listeners) = (self.listeners(image), self.listeners_after(image, resource)?);
        let invalid = |why: String| (ErrorCode::InvalidConfig, why);
        self.check_place(&before, &listeners, is_alone).map_err(invalid)?;
        for config in resource.configs.iter_mut().filter(|config| config.config_operation != DELETE) {
            self.seal(config, &listeners.clients, image.acls())?;
        }
        let after = self.after(image, resource)?;
        nodes::check_controller_protocols(&self.config.settings, &after, &listeners, self.config.roles)
            .map_err(|error| invalid(error.to_string()))?;
        for listener in &listeners.clients {
            let is_new = !before.clients.contains(listener);
            let concerns_it = |config: &AlterableConfig| self.key_of(&config.name, listener).is_some();
            if is_new || resource.configs.iter().any(concerns_it) {
                self.check(listener, &after, authentication, image).map_err(invalid)?;
            }
            if is_new {
                self.try_to_bind(listener, &before).map_err(invalid)?;
            }
        }
        // Lists are replaced as a whole, since the controller does not know this broker's own settings, to which entries are appended.
        for config in &mut resource.configs {
            if config.config_operation != DELETE && concerns_listeners(&config.name) {
                config.config_operation = SET;
                config.value = after.get(config.name.as_str()).map(Str::from);
            }
        }
        Ok(())
    }

    fn resource(&self) -> Resource {
        Resource::Broker(BrokerId(self.config.node_id))
    }

    fn servers(&self) -> MutexGuard<'_, BTreeMap<String, Arc<ServerTls>>> {
        self.servers.lock().expect("no code panics while it holds the servers")
    }

    /// The broker's listeners with these values set on it.
    fn changed(&self, set: &ConfigMap) -> Result<Listeners, ConfigError> {
        listeners::changed(&self.config.settings, set, self.config.roles)
    }

    /// Checks that other nodes still find this one `after` the change, and that its coordinator can listen there.
    fn check_place(&self, before: &Listeners, after: &Listeners, is_alone: bool) -> Result<(), String> {
        if !is_alone && !after.is_found_as(before) {
            return Err(format!(
                "other nodes connect to the listeners {} and {}, which cannot change while the cluster has other nodes",
                before.inter_broker,
                before.to_controllers.as_ref().map_or("the one for coordinators", |(name, _)| name.as_str())
            ));
        }
        if after.controllers == before.controllers {
            return Ok(());
        }
        let (tls, _) = of_controllers(&self.config.settings, after).map_err(|error| error.to_string())?;
        for listener in &after.controllers {
            server_tls(&listener.name, &tls).map_err(|error| error.to_string())?;
            self.try_to_bind(listener, before)?;
        }
        Ok(())
    }

    /// Checks whether a new listener can be bound. Ports that this broker uses itself will be free in time.
    fn try_to_bind(&self, listener: &Listener, before: &Listeners) -> Result<(), String> {
        let mut open = before.clients.iter().chain(&before.controllers);
        let port = if open.any(|other| other.port == listener.port) { 0 } else { listener.port };
        let bound = bind(&self.config, &Listener { port, ..listener.clone() }, None);
        bound.map(drop).map_err(|error| format!("{error:#}"))
    }

    /// The listeners after the change. Settings of single listeners are left out: they can be encrypted only when the listeners are known.
    fn listeners_after(
        &self,
        image: &MetadataImage,
        resource: &AlterConfigsResource,
    ) -> Result<Listeners, (ErrorCode, String)> {
        let mut places = resource.clone();
        places.configs.retain(|config| listener_key(&config.name).is_none());
        let changed = self.changed(&self.after(image, &places)?);
        changed.map_err(|error| (ErrorCode::InvalidConfig, error.to_string()))
    }

    /// Encrypts the value if it is secret. Refuses settings that have no effect on any listener.
    fn seal(
        &self,
        config: &mut AlterableConfig,
        listeners: &[Listener],
        acls: &Acls,
    ) -> Result<(), (ErrorCode, String)> {
        let name = config.name.as_str();
        if listener_key(name).is_none() || !concerns_listeners(name) {
            return Ok(());
        }
        let Some(key) = listeners.iter().find_map(|listener| self.key_of(name, listener)) else {
            let text = format!(
                "{name} would have no effect: this broker has no such listener for clients, or the listener does not use this key"
            );
            return Err((ErrorCode::InvalidConfig, text));
        };
        if config.value.as_deref().is_some_and(providers::has_placeholder) {
            let text = format!(
                "{name} has a placeholder, but config.providers only applies to the settings with which a broker starts: send the value itself"
            );
            return Err((ErrorCode::InvalidConfig, text));
        }
        let Some(value) = config.value.as_deref().filter(|_| key.sensitive) else { return Ok(()) };
        self.check_login(name, value, acls).map_err(|why| (ErrorCode::InvalidConfig, why))?;
        let sealed = self.secrets.seal(name, value);
        let sealed = sealed
            .map_err(|error| (ErrorCode::KafkaStorageError, format!("cannot store {name}: {error}")))?;
        config.value = Some(sealed.into());
        Ok(())
    }

    /// The settings of this broker after the change, as the controller would decide it.
    fn after(
        &self,
        image: &MetadataImage,
        resource: &AlterConfigsResource,
    ) -> Result<ConfigMap, (ErrorCode, String)> {
        let settings = Settings::new(String::new(), (*self.config.fixed).clone());
        let mut controller = Controller::new(image.clone(), &settings);
        let resources = vec![resource.clone()];
        let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
        let decided = controller.incremental_alter_configs(&request).response.responses.remove(0);
        match ErrorCode::from_code(decided.error_code) {
            Some(ErrorCode::None) => Ok(controller.image().config(&self.resource()).clone()),
            code => {
                let text = decided.error_message.map(String::from).unwrap_or_default();
                Err((code.unwrap_or(ErrorCode::UnknownServerError), text))
            }
        }
    }

    /// The effective settings of a listener with these values set on this broker.
    fn read(&self, listener: &Listener, set: &ConfigMap, acls: &Acls) -> Result<ListenerSettings, String> {
        let name = &listener.name;
        let is_among_brokers = *name == self.config.inter_broker_listener;
        let has_login = self.config.sasl.inter_broker.is_some();
        let (mut settings, mut users) = ((*self.config.settings).clone(), None);
        for (name, value) in set {
            let Some(key) = self.key_of(name, listener) else { continue };
            let value = match key.sensitive {
                true => self.secrets.open(name, value).map_err(|error| format!("{name}: {error}"))?,
                false => value.clone(),
            };
            // Earlier versions have accepted such values.
            if providers::has_placeholder(&value) {
                tracing::warn!(
                    key = name,
                    "a placeholder that was set at run time is taken literally; set the value itself"
                );
            }
            match is_among_brokers && has_login && key.name == JAAS {
                true => users = Some(value),
                false => settings.set(name, &value, Source::RunTime),
            }
        }
        let read = read(&settings, listener, &self.config.inter_broker_listener, has_login);
        let (mut tls, mut sasl) = read.map_err(|error| error.to_string())?;
        // More people may change settings than may act as a broker.
        let believed = |tls: &TlsConfig| {
            let options = &tls.listeners.get(name)?.options;
            Some((options.client_auth, options.trust.clone()))
        };
        if is_among_brokers && believed(&tls) != believed(&self.config.tls) {
            return Err(read_at_start(name));
        }
        let checks_host = |tls: &TlsConfig| tls.inter_broker.as_ref().is_none_or(|tls| tls.checks_host);
        if checks_host(&self.config.tls) && !checks_host(&tls) {
            return Err(format!(
                "{HOST_CHECK} can only be turned off in the configuration file: without it, whoever has a certificate can impersonate a \
                 broker on {name}"
            ));
        }
        let mut tls = tls.listeners.remove(name);
        if let Some(ListenerTls { options, .. }) = &mut tls {
            // A setting may name any file: reading a pipe could block forever, and reading some devices has side effects.
            options.check_files().map_err(|error| error.to_string())?;
            options.is_trust_stored = options.trust.as_ref().is_some_and(|trust| !self.is_own(name, trust));
        }
        let mut sasl = sasl.listeners.remove(name);
        if let (Some(asks), Some(users)) = (&mut sasl, users) {
            self.set_users(asks, &users, acls)?;
        }
        Ok(ListenerSettings { tls, sasl })
    }

    /// The users as whom brokers log in according to the file: those of nodes, and others who may be brokers.
    pub(crate) fn broker_users(&self, acls: &Acls) -> BTreeSet<String> {
        let (listener, sasl) = (&self.config.inter_broker_listener, &self.config.sasl);
        let in_file = sasl.listeners.get(listener).into_iter().flat_map(|asks| asks.plain_users.keys());
        let is_other = |user: &&String| authorization::may_be_another_broker(&self.config, acls, user);
        self.config.inter_broker_users().chain(in_file.filter(is_other)).cloned().collect()
    }

    /// Replaces the PLAIN users on the inter-broker listener by those of a login configuration in the metadata. The users of brokers stay
    /// as in the file: otherwise brokers could not connect, or all settings would become invalid when the file gets another password for
    /// them.
    fn set_users(&self, asks: &mut SaslListener, set: &str, acls: &Acls) -> Result<(), String> {
        let options = jaas::options(set).map_err(|why| format!("{JAAS}: {why}"))?;
        let brokers = self.broker_users(acls);
        asks.plain_users.retain(|user, _| brokers.contains(user));
        for (key, password) in options {
            if let Some(user) = key.strip_prefix("user_").filter(|user| !brokers.contains(*user)) {
                asks.plain_users.insert(user.to_owned(), password);
            }
        }
        Ok(())
    }

    /// Checks that a new value does not change how brokers log in: it may repeat what the file says, or omit it.
    fn check_login(&self, name: &str, value: &str, acls: &Acls) -> Result<(), String> {
        let (listener, sasl) = (&self.config.inter_broker_listener, &self.config.sasl);
        let (Some(own), Some(asks)) = (&sasl.inter_broker, sasl.listeners.get(listener)) else {
            return Ok(());
        };
        if name != scoped(listener, &format!("plain.{JAAS}")) {
            return Ok(());
        }
        // A value that cannot be parsed is reported when it is tried.
        let said = jaas::options(value).unwrap_or_default();
        let is_kept =
            |key: &str, in_file: Option<&String>| said.get(key).is_none_or(|said| Some(said) == in_file);
        let has_login = is_kept("username", Some(&own.user)) && is_kept("password", Some(&own.password));
        let brokers = self.broker_users(acls);
        let mut users = brokers.iter().map(|user| (format!("user_{user}"), asks.plain_users.get(user)));
        let has_users = users.all(|(key, in_file)| is_kept(&key, in_file));
        if has_login && has_users { Ok(()) } else { Err(read_at_start(listener)) }
    }

    /// Whether this is the trust store that the broker was started with for this listener, even if the listener did not exist then.
    fn is_own(&self, listener: &str, trust: &Store) -> bool {
        let own = Reader::new(&self.config.settings).ok().and_then(|r| tls::trust(&r, listener));
        own.is_some_and(|own| own.is_same_place(trust))
    }

    /// Checks whether a listener can have these settings.
    fn check(
        &self,
        listener: &Listener,
        set: &ConfigMap,
        authentication: &Authentication,
        image: &MetadataImage,
    ) -> Result<(), String> {
        let ListenerSettings { tls, sasl } = self.read(listener, set, image.acls())?;
        if let Some(sasl) = sasl {
            authentication.check(&listener.name, &sasl)?;
        }
        let Some(ListenerTls { options, principals }) = tls else { return Ok(()) };
        let is_among_brokers = self.client_on(listener).is_some();
        if is_among_brokers {
            ClientTls::new(options.clone()).map_err(|error| error.to_string())?;
        }
        let is_shown = is_among_brokers && options.client_auth != ClientAuth::None;
        let next = ServerTls::new(options, principals).map_err(|error| error.to_string())?;
        if is_shown { self.check_subject(&listener.name, &next, image) } else { Ok(()) }
    }

    /// Checks that other brokers would still accept this one with its next certificate, if that has another name.
    fn check_subject(&self, listener: &str, next: &ServerTls, image: &MetadataImage) -> Result<(), String> {
        let current = self.servers().get(listener).cloned();
        let (before, named) = (current.and_then(|current| current.own_principal()), next.own_principal());
        let principal = principal_called(named.as_deref().unwrap_or_default());
        if named == before || authorization::may_be_broker(&self.config, image.acls(), &principal) {
            return Ok(());
        }
        Err(format!(
            "other brokers would refuse this one: the certificate's principal {principal} lacks the right ClusterAction on the cluster"
        ))
    }

    /// Applies settings to a listener. Returns false if they were in effect already.
    fn change(
        &self,
        listener: &Listener,
        secured: ListenerSettings,
        authentication: &Authentication,
    ) -> Result<bool, String> {
        let mut is_new = false;
        let server = self.servers().get(&listener.name).cloned();
        if let (Some(ListenerTls { options, .. }), Some(server)) = (secured.tls, server) {
            if let Some(client) = self.client_on(listener) {
                is_new |= client.change(options.clone()).map_err(|error| error.to_string())?;
            }
            is_new |= server.change(options).map_err(|error| error.to_string())?;
        }
        if let Some(sasl) = secured.sasl {
            is_new |= authentication.change(&listener.name, sasl)?;
        }
        Ok(is_new)
    }

    /// The key that a setting of this name sets for this listener; `None` if it has no effect there.
    fn key_of(&self, name: &str, listener: &Listener) -> Option<&'static KeyDef> {
        let key = listener_key(name).filter(|_| concerns_listeners(name))?;
        let is_wanted = match key.name {
            // Only TLS clients check it: this broker, when it connects to others.
            HOST_CHECK => self.client_on(listener).is_some(),
            other if other.starts_with("sasl.") => listener.protocol.has_logins(),
            _ => listener.protocol.is_encrypted(),
        };
        // Only PLAIN has its users there.
        let own = if key.name == JAAS { format!("plain.{JAAS}") } else { key.name.to_owned() };
        (is_wanted && name == scoped(&listener.name, &own)).then_some(key)
    }

    /// The TLS configuration for connections to other brokers, if they use the listener of this name.
    fn client_on(&self, listener: &Listener) -> Option<&Arc<ClientTls>> {
        self.client.as_ref().filter(|_| listener.name == self.config.inter_broker_listener)
    }
}

fn read_at_start(among_brokers: &str) -> String {
    format!(
        "brokers authenticate each other on {among_brokers} by their login, ssl.client.auth and the trust store, which are only read at \
         startup"
    )
}

/// Reads the TLS and login settings of this listener alone, so that errors in those of others do not matter. A broker that `has_login`
/// at others has to keep it.
fn read(
    settings: &StaticSettings,
    listener: &Listener,
    inter_broker: &str,
    has_login: bool,
) -> Result<(TlsConfig, SaslConfig), ConfigError> {
    let r = Reader::new(settings)?;
    let (clients, inter_broker) = (vec![listener.clone()], inter_broker.to_owned());
    let alone = Listeners { clients, inter_broker, ..Listeners::default() };
    Ok((tls::read(&r, &alone)?, sasl::read(&r, &alone.clients, has_login.then_some(&alone.inter_broker))?))
}

/// Binds a listener for clients.
///
/// # Errors
/// The host cannot be resolved, or the port is not available.
pub fn bind(
    config: &BrokerConfig,
    listener: &Listener,
    tls: Option<Arc<ServerTls>>,
) -> anyhow::Result<server::Listener> {
    let address = listener
        .address()
        .with_context(|| format!("listener {}: cannot resolve {}", listener.name, listener.host))?;
    let options = ListenerOptions {
        backlog: i32::try_from(config.socket.listen_backlog_size).unwrap_or(i32::MAX),
        send_buffer_bytes: config.socket.send_buffer_bytes,
        receive_buffer_bytes: config.socket.receive_buffer_bytes,
        tls,
        ..ListenerOptions::new(listener.name.as_str(), address)
    };
    Ok(server::Listener::bind(&options)?)
}
