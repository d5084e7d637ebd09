//! Authentication by GSSAPI: gives `ottla_kerberos` a listener's keys, the time and the broker's replay cache.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use ottla_broker_clients::clock::now_ms;
use ottla_kerberos::{Clock, Negotiation, Refusal, ReplayCache};
use ottla_process::config::{KerberosConfig, SaslConfig};

use super::keytab_watcher::{self, KeytabWatcher};
use crate::limits::AUTHENTICATORS_MAX;

/// What all listeners with GSSAPI share.
pub(super) struct Kerberos {
    /// Clients cannot add any, since these settings are only read at the start. The lock guards nothing else.
    keytabs: Mutex<Vec<(KerberosConfig, KeytabWatcher)>>,
    replays: ReplayCache,
    started: Instant,
}

/// A valid ticket. Its client is authenticated when the negotiation has ended.
pub(super) struct Accepted {
    pub user: String,
    pub negotiation: Negotiation,
    pub answer: Vec<u8>,
}

impl Kerberos {
    pub(super) fn new() -> Self {
        Self {
            keytabs: Mutex::default(),
            replays: ReplayCache::new(AUTHENTICATORS_MAX),
            started: Instant::now(),
        }
    }

    /// The first call with these settings starts reading the keytab.
    pub(super) fn keytab(&self, config: &KerberosConfig) -> KeytabWatcher {
        let mut keytabs = self.keytabs.lock().expect("no code panics while it holds the keytabs");
        let index = keytabs.iter().position(|(known, _)| known == config).unwrap_or_else(|| {
            keytabs.push((config.clone(), KeytabWatcher::start(config.clone())));
            keytabs.len() - 1
        });
        keytabs[index].1.clone()
    }

    /// Verifies a client's first message. A refusal comes with the user, if the ticket has named one.
    /// `unmapped_name` is set to the client's principal as soon as that is known.
    pub(super) fn accept(
        &self,
        config: Option<&KerberosConfig>,
        token: &[u8],
        unmapped_name: &mut Option<String>,
    ) -> Result<Accepted, (Refusal, Option<String>)> {
        // The listener may have been changed since the handshake.
        let service = config.and_then(|config| self.keytab(config).service());
        let service = service.ok_or((Refusal::Unsupported("GSSAPI"), None))?;
        let request = service.acceptor.open(token).map_err(|why| (why, None))?;
        *unmapped_name = Some(request.client.to_string());
        let user = service.rules.user(&request.client, &service.default_realm).map_err(|why| (why, None))?;
        let mut random = [0; 32];
        aws_lc_rs::rand::fill(&mut random).expect("the system has random numbers");
        let now = Duration::from_millis(u64::try_from(now_ms()).unwrap_or(0));
        match request.accept(&self.replays, Clock { now, uptime: self.started.elapsed() }, random) {
            Ok((negotiation, answer)) => Ok(Accepted { user, negotiation, answer }),
            Err(why) => Err((why, Some(user))),
        }
    }
}

/// Checks the Kerberos settings of all listeners at the start.
///
/// # Errors
/// A keytab, `krb5.conf` or a rule is unusable.
pub async fn check_kerberos(sasl: &SaslConfig) -> anyhow::Result<()> {
    for (name, listener) in &sasl.listeners {
        let Some(config) = listener.kerberos.clone() else { continue };
        let checked = tokio::task::spawn_blocking(move || keytab_watcher::check(&config)).await?;
        checked.map_err(|why| anyhow!("listener {name} cannot offer GSSAPI: {why}"))?;
    }
    Ok(())
}
