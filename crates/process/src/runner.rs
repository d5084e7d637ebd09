//! Common parts of every `main`: settings, the control runtime, panics, the exit code.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::runtime::Runtime;

use crate::config::{ConfigError, Listener, StaticSettings, notices};
use crate::logging;
use crate::options::ConfigArgs;
use crate::shutdown::Reason;

/// How long tasks that are left on a runtime may take when the process ends.
pub const RUNTIME_STOP_MAX: Duration = Duration::from_secs(5);

/// Returns the exit code of `program`. An error is logged, or written to standard error before logging has started. Must be the last call
/// in a `main`.
pub fn exit_code(program: &str, done: anyhow::Result<()>) -> ExitCode {
    let code = match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let text = in_one_line(&error);
            if tracing::enabled!(tracing::Level::ERROR) {
                tracing::error!("{text}");
            } else {
                // If standard error is closed, there is no other way to report.
                writeln!(std::io::stderr(), "{program}: {text}").ok();
            }
            ExitCode::FAILURE
        }
    };
    logging::flush();
    code
}

/// An error with its causes on one line, without repetitions. If a permission is missing, it says for which user.
pub fn in_one_line(error: &anyhow::Error) -> String {
    let mut text = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !text.ends_with(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    let is_of = |kind: io::ErrorKind| {
        let mut causes = error.chain().filter_map(|cause| cause.downcast_ref::<io::Error>());
        causes.any(|cause| cause.kind() == kind)
    };
    if is_of(io::ErrorKind::ReadOnlyFilesystem) {
        text = format!("{text}; use a writable disk or volume there");
    }
    if is_of(io::ErrorKind::PermissionDenied) {
        let user = rustix::process::getuid().as_raw();
        text = format!(
            "{text}; this process runs as user {user}: give that user permission, or run it as another user"
        );
    }
    text
}

/// Collects the settings from the command line, the file and the environment.
///
/// # Errors
/// See [`StaticSettings::gather`].
pub fn gather(sources: &ConfigArgs) -> anyhow::Result<StaticSettings> {
    let mut overrides = sources.overrides.clone();
    if let Some(voters) = &sources.initial_controllers {
        overrides.push(format!("controller.quorum.voters={voters}"));
    }
    if sources.log_json {
        overrides.push("ottla.log.format=json".to_owned());
    }
    Ok(StaticSettings::gather(sources.file(), std::env::vars_os(), &overrides)?)
}

/// The configuration that `read` derives from these settings.
///
/// # Errors
/// Those of [`gather`] and `read`, with the unknown keys; or a misspelled protection.
pub fn configuration<T>(
    sources: &ConfigArgs,
    read: impl FnOnce(StaticSettings) -> Result<T, ConfigError>,
) -> anyhow::Result<T> {
    let settings = gather(sources)?;
    let notices = notices::of(&settings);
    if let Some(refusal) = notices::refusal(&notices) {
        anyhow::bail!(refusal);
    }
    read(settings).map_err(|error| anyhow::anyhow!(notices::explained(&error, &notices)))
}

/// Logs where the settings come from, or `without_any` if there are none, and notices about unusual settings.
pub fn announce_settings(settings: &StaticSettings, file: Option<&Path>, without_any: &str) {
    match file {
        Some(file) => tracing::info!("settings are read from {}", file.display()),
        None if settings.iter().next().is_none() => tracing::info!("no settings were given: {without_any}"),
        None => {}
    }
    for notice in notices::of(settings) {
        notice.log();
    }
}

/// Warns of listeners that are open to everybody.
pub fn warn_of_open_listeners<'a>(listeners: impl IntoIterator<Item = &'a Listener>) {
    let open = listeners.into_iter().filter(|listener| listener.is_open_to_all());
    let open: Vec<String> = open.map(ToString::to_string).collect();
    if !open.is_empty() {
        tracing::warn!(
            listeners = open.join(","),
            "OPEN TO EVERYBODY on the network: no login, no encryption; docs/secure/cluster.md describes how to change that"
        );
    }
}

/// The small runtime for control traffic, driven by the main thread.
///
/// # Errors
/// The system lacks the resources for it.
pub fn control_runtime() -> anyhow::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(4)
        .build()
        .context("starting the control runtime")
}

/// Logs each panic on one line. A panic ends only the request or task in which it occurs, so that no client can end the process by an
/// unexpected request. But data under a lock may be half changed if its holder panics. So the next thread that wants this lock ends the
/// process with exit code 1: other brokers lead, and the next start recovers what is on disk.
pub fn watch_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let text = panic.to_string().replace('\n', " ");
        tracing::error!("{text}");
        // Captured only if RUST_BACKTRACE requests it.
        let trace = Backtrace::capture();
        if trace.status() == BacktraceStatus::Captured {
            logging::put(&format!("{trace}\n"));
        }
        // The text with which `expect` panics on such a lock.
        if text.ends_with("PoisonError { .. }") {
            logging::flush();
            std::process::exit(1);
        }
    }));
}

/// Converts the reason for a stop into the result of the process.
///
/// # Errors
/// The cause, if the reason is a fatal error.
pub fn outcome(reason: Reason) -> anyhow::Result<()> {
    match reason {
        Reason::Signal(_) | Reason::Embedder { .. } | Reason::Killed => Ok(()),
        Reason::Fatal(cause) => Err(anyhow::anyhow!(cause)),
    }
}

/// Checks that this process runs as the owner of a file or directory. Otherwise the owner might not be able to use files that are written
/// there.
///
/// # Errors
/// It does not, or the owner is unknown.
pub fn check_owner(path: &Path) -> anyhow::Result<()> {
    let owner = std::fs::metadata(path).with_context(|| path.display().to_string())?.uid();
    let user = rustix::process::geteuid().as_raw();
    ensure!(owner == user, "{} belongs to user {owner}: run this as that user", path.display());
    Ok(())
}

/// Raises the limit of open files to what the system allows, as Java does: every partition has files, and every client a socket.
pub fn raise_descriptor_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current == limit.maximum {
        return;
    }
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "cannot raise the limit of open files to the system's maximum");
    }
}

/// How many files and connections this process may have open, all together.
#[must_use]
pub fn descriptors_max() -> usize {
    use rustix::process::{Resource, getrlimit};
    getrlimit(Resource::Nofile).current.map_or(usize::MAX, |max| usize::try_from(max).unwrap_or(usize::MAX))
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::sync::Mutex;

    use super::*;
    use crate::config::LogFormat;

    #[derive(Debug, thiserror::Error)]
    #[error("cannot lock {path}: {source}")]
    struct NotLocked {
        path: &'static str,
        source: io::Error,
    }

    #[test]
    fn a_missing_right_is_told_once_with_whose_it_is() {
        let source = io::Error::from_raw_os_error(13);
        let error = anyhow::Error::from(NotLocked { path: "/d", source }).context("starting");
        let user = rustix::process::getuid().as_raw();
        assert_eq!(
            in_one_line(&error),
            format!(
                "starting: cannot lock /d: Permission denied (os error 13); this process runs as user {user}: give that user permission, \
                 or run it as another user"
            )
        );
        assert_eq!(in_one_line(&anyhow::anyhow!("no").context("why")), "why: no");
    }

    fn panic_under(lock: &Mutex<()>) {
        let _held = lock.lock().expect("nobody else has it");
        panic!("a broken invariant");
    }

    /// Set in the process that the test starts.
    const INSIDE: &str = "OTTLA_TEST_PANICS";

    #[test]
    fn a_panic_under_a_lock_ends_the_process_when_the_lock_is_wanted_again() {
        if std::env::var_os(INSIDE).is_some() {
            logging::start(LogFormat::Json);
            watch_panics();
            let lock = Mutex::new(());
            std::thread::scope(|scope| scope.spawn(|| panic_under(&lock)).join().unwrap_err());
            tracing::info!("goes on");
            drop(lock.lock().expect("a panic under it ends the process"));
            return;
        }
        let name = "runner::tests::a_panic_under_a_lock_ends_the_process_when_the_lock_is_wanted_again";
        let mut inside = Command::new(std::env::current_exe().unwrap());
        inside.args(["--exact", name, "--nocapture"]).env(INSIDE, "").env_remove("RUST_LOG");
        let ended = inside.output().unwrap();
        let log = String::from_utf8(ended.stderr).unwrap();
        assert_eq!(ended.status.code(), Some(1), "{log}");
        let told = |word: &str| log.find(word).unwrap_or_else(|| panic!("no {word} in {log}"));
        assert!(told("a broken invariant") < told("goes on"), "{log}");
        assert!(told("goes on") < told("ends the process"), "{log}");
    }
}
