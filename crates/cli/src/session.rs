//! One run against a cluster: the client, the output, and the handling of signals.

use std::io::{IsTerminal, Write};
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use ottla_admin::error::PlanError;
use ottla_admin::refusals;
use ottla_admin::schemas::{Registry, Remote};
use ottla_client_sdk::internals::{prefer_current_broker, time_limits};
use ottla_client_sdk::{Acks, Admin, Client, ClientOptions, Error, ErrorCode, Producer, ProducerOptions};
use ottla_protocol::text::printable;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::failure::{Denied, Failures, REFUSED, Unavailable, exit_code, grant, meant_by, tell_with_name};
use crate::output::{OutputWriter, remark};
use crate::platform;
use crate::registry::RegistrySettings;
use crate::settings::Settings;

/// One run against a cluster.
pub struct Session {
    /// The client.
    pub client: Client,
    /// What it was made with.
    pub options: ClientOptions,
    /// The profile that names this cluster.
    pub profile: Option<String>,
    /// The partitioner that the client configuration file names.
    pub partitioner: Option<String>,
    /// Standard output.
    pub out: OutputWriter,
    /// How long the cluster may take, if that was set.
    timeout: Option<Duration>,
    registry: Option<RegistrySettings>,
}

impl Session {
    /// Connects.
    ///
    /// # Errors
    /// When no broker answers in time, or the login fails.
    pub async fn start(settings: &Settings, options: ClientOptions, out: OutputWriter) -> Result<Session> {
        let client = connect(options.clone()).await?;
        Ok(Session {
            client,
            options,
            profile: settings.profile.clone(),
            partitioner: settings.partitioner(),
            out,
            timeout: settings.own_timeout,
            registry: settings.registry.clone(),
        })
    }

    /// Makes the following requests go to a broker whose metadata is current. If there is none, the result of a
    /// command that `only_reads` is incomplete. A change needs no such check, since only the controller can confirm it.
    ///
    /// # Errors
    /// When no broker responds.
    pub async fn prefer_current_broker(&self, only_reads: bool) -> Result<()> {
        if prefer_current_broker(&self.client).await?.is_none() && only_reads {
            ottla_admin::omissions::report(UNCONFIRMED);
        }
        Ok(())
    }

    /// Waits for a broker whose metadata is current, and sends the following requests there. Returns options that log in at that broker.
    ///
    /// # Errors
    /// [`Unavailable`] if there is none within the timeout.
    pub async fn require_current_broker(&self) -> Result<ClientOptions> {
        let deadline = Instant::now() + time_limits(&self.client).call_max;
        loop {
            if let Some(address) = prefer_current_broker(&self.client).await? {
                return Ok(self.options.clone().bootstrap(&address));
            }
            if Instant::now() >= deadline {
                bail!(Unavailable(format!("{UNCONFIRMED}: check `ottla health`")));
            }
            sleep(CONFIRM_PAUSE).await;
        }
    }

    /// Administration of the cluster.
    pub fn admin(&self) -> Admin {
        self.client.admin()
    }

    /// The schema registry that was named, if any.
    ///
    /// # Errors
    /// Its settings cannot be used.
    pub fn remote(&self) -> Result<Option<Remote>> {
        self.registry.as_ref().map(RegistrySettings::complete).transpose()
    }

    /// That registry, or else the cluster's own.
    ///
    /// # Errors
    /// Its settings cannot be used.
    pub fn registry(&self) -> Result<Registry> {
        Ok(Registry::new(&self.client, self.remote()?.as_ref()))
    }

    /// Options of a producer: idempotent with `Acks::All`, and with the time limit that was set, or else that of the
    /// SDK.
    pub fn producer(&self, acks: Acks) -> ProducerOptions {
        let options = self.client.producer().acks(acks).idempotence(acks == Acks::All);
        match self.timeout {
            Some(timeout) => options.delivery_max(timeout),
            None => options,
        }
    }

    /// Starts a producer for a topic.
    ///
    /// # Errors
    /// [`Denied`] where the cluster gives no producer id: it does so to everybody who may write to any topic.
    pub async fn start_producer(&self, options: ProducerOptions, topic: &str) -> Result<Producer> {
        match options.start().await {
            Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                Err(self.denied(self.lacks_write(topic), &error).await)
            }
            started => Ok(started?),
        }
    }

    /// Prints the error that has ended a command, with what the cluster can add to it, and returns its exit code.
    pub async fn tell(&self, error: anyhow::Error) -> ExitCode {
        let code = exit_code(&error);
        for (index, mut error) in Failures::split(error).into_iter().enumerate() {
            let mut meant = None;
            if index < EXPLAINED_ERRORS_MAX {
                self.add_reason(&mut error).await;
                meant = meant_by(&error, &self.admin()).await;
            }
            tell_with_name(&error, meant.as_deref());
        }
        ExitCode::from(code)
    }

    /// Adds the broker's reason to an error, if it is a refusal that has just occurred.
    pub async fn add_reason(&self, error: &mut anyhow::Error) {
        if exit_code(error) != REFUSED {
            return;
        }
        if let Some(PlanError::Client(error) | PlanError::PartlyDone { error, .. }) = error.downcast_mut() {
            self.add_reason_to(error).await;
        } else if let Some(error) = error.downcast_mut() {
            self.add_reason_to(error).await;
        }
    }

    async fn add_reason_to(&self, error: &mut Error) -> Option<String> {
        refusals::add_reason(&self.admin(), "ottla-cli", self.options.user(), error).await
    }

    /// Names the principals that the broker tried before it returned this authorization error.
    pub async fn tried_principals(&self, error: &Error) -> Option<String> {
        let reason = self.add_reason_to(&mut error.clone()).await?;
        Some(format!("the broker {}", refusals::tried_principals(&reason)?))
    }

    /// Replaces an authorization error by a better `text`, followed by the principals that were tried.
    pub async fn denied(&self, text: String, error: &Error) -> anyhow::Error {
        let tried = self.tried_principals(error).await.map(|tried| format!(" ({tried})"));
        Denied(text + &tried.unwrap_or_default()).into()
    }

    /// Says that the user may not write to a topic, and what mends that.
    pub fn lacks_write(&self, topic: &str) -> String {
        let user = self.options.user();
        let who = user.unwrap_or("this user");
        format!("{who} lacks the Write permission on topic {topic}: {}", grant(user, "write", "topic", topic))
    }

    /// Asks for confirmation before something is lost, if there is a terminal. Scripts are not asked.
    ///
    /// # Errors
    /// When the answer is not yes.
    pub fn confirm(&mut self, what: &str, is_agreed: bool) -> Result<()> {
        confirm(what, is_agreed)
    }

    /// Deletes resources of one kind and reports each. If one cannot be deleted, the others still are.
    ///
    /// # Errors
    /// The errors of `delete`. It is not called again once no broker could be reached.
    pub async fn delete_each<E: Into<anyhow::Error>>(
        &mut self,
        kind: &str,
        names: &[String],
        delete: impl AsyncFn(&str) -> Result<(), E>,
    ) -> Result<()> {
        let mut failures = Failures::default();
        for name in names {
            match delete(name).await {
                Ok(()) => {
                    let row = json!({kind: name, "result": "deleted"});
                    self.out.done(&row, &format!("{kind} {name}: deleted"))?;
                }
                Err(error) => failures.add(error)?,
            }
        }
        failures.end()
    }
}

/// Connects, and says so if that takes long.
///
/// # Errors
/// When no broker answers in time, or the login fails.
pub async fn connect(options: ClientOptions) -> Result<Client> {
    let mut connecting = pin!(options.connect());
    if let Ok(client) = timeout(SLOW_AFTER, &mut connecting).await {
        return Ok(client?);
    }
    remark("no broker has responded yet; retrying");
    Ok(connecting.await?)
}

/// [`Session::confirm`] without a cluster.
///
/// # Errors
/// When the answer is not yes.
pub fn confirm(what: &str, is_agreed: bool) -> Result<()> {
    if is_agreed || !can_ask() {
        return Ok(());
    }
    let mut stderr = std::io::stderr();
    write!(stderr, "{} [y/N] ", what.split('\n').map(printable).collect::<Vec<_>>().join("\n"))?;
    stderr.flush()?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    match answer.trim() {
        "y" | "Y" | "yes" => Ok(()),
        _ => bail!("nothing was done: answer y, or use --yes"),
    }
}

/// As [`confirm`], but a script has to agree beforehand.
///
/// # Errors
/// When the answer is not yes, or nobody can give one.
pub fn demand_consent(what: &str, is_agreed: bool) -> Result<()> {
    if !is_agreed && !can_ask() {
        bail!("nothing was done: without a terminal, this command needs --yes");
    }
    confirm(what, is_agreed)
}

/// Whether somebody at a terminal can answer a question.
pub fn can_ask() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// After this time without an answer, the user is told that the command is waiting.
pub const SLOW_AFTER: Duration = Duration::from_secs(1);
/// Why the state that a command reads cannot be relied on.
const UNCONFIRMED: &str =
    "no broker has confirmed that it reaches the controller, so the metadata may be out of date";
/// The pause between two searches for a broker whose metadata is current.
const CONFIRM_PAUSE: Duration = Duration::from_millis(250);
/// For how many errors of one command the cluster is asked for reasons and similar names.
const EXPLAINED_ERRORS_MAX: usize = 10;
/// A supervisor may send a signal to the process and to its group. Signals within this time count as one.
const SIGNAL_DEBOUNCE: Duration = Duration::from_secs(1);
/// The exit code that shells use after SIGINT.
const INTERRUPTED: u8 = 130;

/// Completes on SIGINT or SIGTERM, so that work in progress can be finished. Another signal ends the process
/// immediately, whatever it is waiting for, even if this future has been dropped.
pub fn stopped() -> impl Future<Output = ()> {
    // The caller listens itself: told by the task, it could learn of a signal later than of what followed it.
    let (stop, first) = (signalled(), signalled());
    tokio::spawn(async move {
        first.await;
        // A write that is blocked by a full pipe without a reader only continues when the pipe holds the rest.
        platform::enlarge_stdout_pipe();
        tokio::time::sleep(SIGNAL_DEBOUNCE).await;
        let next = signalled();
        // In a thread of its own, since standard error may block.
        tokio::task::spawn_blocking(|| {
            remark("finishing the current work; press Ctrl-C again to exit immediately")
        });
        next.await;
        std::process::exit(INTERRUPTED.into());
    });
    stop
}

/// The exit code of work that a signal has interrupted. Prints what is left of it.
pub fn interrupted(left: &str) -> ExitCode {
    remark(&format!("ottla: interrupted: {left}"));
    ExitCode::from(INTERRUPTED)
}

/// Registers the handlers when called, not when first polled.
fn signalled() -> impl Future<Output = ()> {
    let signal = platform::stop_signal();
    async move {
        match signal {
            Ok(signal) => signal.await,
            // Without handlers the signals end the process by themselves.
            Err(_) => std::future::pending().await,
        }
    }
}
