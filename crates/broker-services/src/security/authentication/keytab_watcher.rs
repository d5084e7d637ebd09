//! Keeps the keys of a keytab up to date. The last usable keys stay in effect while the file is missing, damaged or slow. Files are read on
//! threads that are never joined, so that a hanging file system delays neither other work nor the broker's stop.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::Instant;

use ottla_kerberos::Krb5Conf;
use ottla_process::config::KerberosConfig;
use tokio::sync::watch;
use tokio::time::timeout;

use super::kerberos_files::{Service, read_conf, read_keytab};
use crate::limits::{KEYTAB_CHECK_MAX, KEYTAB_PAUSE_MIN, KEYTAB_PERIOD, KEYTAB_WAIT_MAX};

/// The keys of one keytab. Its thread ends when all clones are dropped.
#[derive(Clone)]
pub(super) struct KeytabWatcher {
    loaded: watch::Receiver<Loaded>,
    /// A client waits for a key.
    wanted: SyncSender<()>,
}

#[derive(Default)]
struct Loaded {
    service: Option<Arc<Service>>,
    /// When the last finished read began.
    began: Option<Instant>,
    has_failed: bool,
}

impl KeytabWatcher {
    pub(super) fn start(config: KerberosConfig) -> Self {
        let mut loader = Loader { config, conf: None, keytab: None };
        Self::start_with(move || loader.load())
    }

    /// `load` returns `None` if nothing has changed.
    fn start_with(mut load: impl FnMut() -> Result<Option<Service>, String> + Send + 'static) -> Self {
        let ((sender, loaded), (wanted, requests)) =
            (watch::channel(Loaded::default()), mpsc::sync_channel(1));
        let follow = move || {
            let mut last_error = None;
            loop {
                let (began, result) = (Instant::now(), load());
                let error = result.as_ref().err().cloned();
                if let Some(why) = error.as_ref().filter(|_| error != last_error) {
                    tracing::warn!(why, "cannot load the Kerberos keys; any previous keys stay in effect");
                }
                sender.send_modify(|loaded| {
                    (loaded.began, loaded.has_failed) = (Some(began), error.is_some());
                    if let Ok(Some(service)) = result {
                        loaded.service = Some(Arc::new(service));
                    }
                });
                last_error = error;
                thread::sleep(KEYTAB_PAUSE_MIN);
                if requests.recv_timeout(KEYTAB_PERIOD) == Err(RecvTimeoutError::Disconnected) {
                    return;
                }
            }
        };
        if let Err(why) = spawn(follow) {
            tracing::error!(why, "Kerberos authentication is unavailable");
        }
        Self { loaded, wanted }
    }

    /// `None` until the keytab has been read once.
    pub(super) fn service(&self) -> Option<Arc<Service>> {
        self.loaded.borrow().service.clone()
    }

    /// Whether the latest attempt to load the keytab has failed.
    pub(super) fn has_failed(&self) -> bool {
        self.loaded.borrow().has_failed
    }

    /// Reads the keytab again if the token needs an unknown key, which may be new. False if the file cannot be read in time.
    pub(super) async fn look_up_key_of(mut self, token: &[u8]) -> bool {
        let lacks_key = |it: Arc<Service>| it.acceptor.open(token).is_err_and(|why| why.is_missing_key());
        if !self.service().is_none_or(lacks_key) {
            return true;
        }
        let asked = Some(Instant::now());
        // If the channel is full, another client has already asked.
        self.wanted.try_send(()).ok();
        let read = timeout(KEYTAB_WAIT_MAX, self.loaded.wait_for(|loaded| loaded.began >= asked)).await;
        matches!(read, Ok(Ok(loaded)) if !loaded.has_failed)
    }
}

/// Checks the files and the rules. Blocks for a limited time.
pub(super) fn check(config: &KerberosConfig) -> Result<(), String> {
    let ((sender, result), own) = (mpsc::channel(), config.clone());
    let load = move || Service::new(&own, &read_conf(&own.environment)?, &read_keytab(&own.keytab)?);
    // Nobody receives a result that comes too late.
    spawn(move || drop(sender.send(load().map(drop))))?;
    let late = |_| format!("timed out reading krb5.conf or the keytab {}", config.keytab.display());
    result.recv_timeout(KEYTAB_CHECK_MAX).map_err(late)?
}

fn spawn(work: impl FnOnce() + Send + 'static) -> Result<(), String> {
    let spawned = thread::Builder::new().name("keytab".to_owned()).spawn(work);
    spawned.map(drop).map_err(|error| format!("cannot start a thread to read the keytab: {error}"))
}

struct Loader {
    config: KerberosConfig,
    /// Read only once: a half-written file must not change the default realm, and with it the names of users.
    conf: Option<Krb5Conf>,
    /// The contents that are in effect.
    keytab: Option<Vec<u8>>,
}

impl Loader {
    fn load(&mut self) -> Result<Option<Service>, String> {
        let config = &self.config;
        let conf = self.conf.take().map_or_else(|| read_conf(&config.environment), Ok)?;
        let conf = self.conf.insert(conf);
        let keytab = read_keytab(&config.keytab)?;
        if let Some(previous) = &self.keytab {
            if *previous == keytab {
                return Ok(None);
            }
            // A keytab has no end marker, so one that is being written can look complete.
            thread::sleep(KEYTAB_PAUSE_MIN);
            if read_keytab(&config.keytab)? != keytab {
                return Err(format!("the keytab {} is being written", config.keytab.display()));
            }
        }
        let service = Service::new(config, conf, &keytab)?;
        self.keytab = Some(keytab);
        let (principal, versions) = (service.acceptor.keytab.principal(), service.acceptor.keytab.versions());
        tracing::info!(%principal, ?versions, default_realm = service.default_realm, "loaded the Kerberos keys");
        if let Some(types) = &service.acceptor.keytab.unsupported {
            tracing::warn!(
                types,
                "the keytab has keys of unsupported encryption types; tickets that use them are refused"
            );
        }
        if let Some(name) =
            config.service_name.as_ref().filter(|name| principal.components.first() != Some(name))
        {
            tracing::warn!(
                name,
                %principal,
                "sasl.kerberos.service.name differs from the broker's principal; clients must use the principal's service name"
            );
        }
        Ok(Some(service))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_kerberos::testing::{Login, SERVICE, keytab};

    use super::*;

    #[tokio::test]
    async fn a_hanging_file_only_affects_tickets_for_unknown_keys() {
        let config = KerberosConfig {
            keytab: "unused".into(),
            principal: SERVICE.to_owned(),
            service_name: None,
            rules: vec!["DEFAULT".to_owned()],
            environment: Default::default(),
        };
        let (files, reads) = mpsc::channel();
        files.send(Service::new(&config, &Krb5Conf::default(), &keytab(&[1])).unwrap()).unwrap();
        let mut watcher = KeytabWatcher::start_with(move || Ok(reads.recv().ok()));
        drop(watcher.loaded.wait_for(|loaded| loaded.service.is_some()).await.unwrap());

        let known = Login::new("alice@EXAMPLE.TEST", Duration::ZERO);
        assert!(!watcher.clone().look_up_key_of(&Login { key: 2, ..known.clone() }.first()).await);
        assert!(watcher.look_up_key_of(&known.first()).await);
    }
}
