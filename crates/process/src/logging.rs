//! The process's log on standard error: human-readable by default (with colours on a terminal), JSON on request. `RUST_LOG` sets the level,
//! for example `RUST_LOG=info,ottla_storage=debug`, and [`loggers`] change it at run time.

mod lines;
pub mod loggers;

use std::io::{IsTerminal, Write as _};

use ottla_protocol::text::{escaped, printable};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, fmt, reload};

use crate::config::LogFormat;

/// Target of the Raft library. Everything but its errors is for its developers, and logged only if `RUST_LOG` names it. It writes dozens of
/// warnings per second while a node is away, which the metrics `ottla_quorum_*` show better.
const CONSENSUS: &str = "openraft";

/// Its errors are about requests to a node that has stopped, for which the reason is logged elsewhere. Others are about dropped replies,
/// which the sender of the request notices by a timeout.
const CONSENSUS_REQUESTS: &str = "openraft::raft::raft_inner";

/// Target of the audit log. A higher level for other messages does not affect it, unless `RUST_LOG` names it.
const AUDIT: &str = "audit";

/// Starts logging. A second call (in tests) has no effect.
pub fn start(format: LogFormat) {
    let directives = std::env::var("RUST_LOG").unwrap_or_default();
    let (filter, wrong) = filter(&directives);
    let lines = fmt::layer().with_writer(|| lines::LogWriter);
    let layer = match format {
        LogFormat::Human => {
            lines.fmt_fields(SingleLineFields).with_ansi(std::io::stderr().is_terminal()).boxed()
        }
        LogFormat::Json => lines.with_writer(|| JsonLines).json().flatten_event(true).boxed(),
    };
    let (reloadable, handle) = reload::Layer::new(with_broker_layers(&filter));
    if tracing_subscriber::registry().with(layer.with_filter(reloadable)).try_init().is_err() {
        return;
    }
    loggers::started(filter, handle);
    let writer = std::thread::Builder::new().name("ottla-log".to_owned());
    writer.spawn(lines::run).expect("a process can have a second thread");
    if let Some(wrong) = wrong {
        tracing::warn!(
            "RUST_LOG={directives} is invalid ({wrong}): logging at level info; write for example RUST_LOG=debug or RUST_LOG=info,ottla_storage=debug"
        );
    }
}

/// Writes a text of several lines to the log as it is.
pub fn put(text: &str) {
    lines::LogWriter.write_all(text.as_bytes()).expect("it takes everything");
}

/// Waits until all lines are written, but not for long. To be called before the process ends.
pub fn flush() {
    lines::flush();
}

/// Formats fields without control characters: they may contain text from clients, whose line feeds could forge log lines.
struct SingleLineFields;

impl<'writer> FormatFields<'writer> for SingleLineFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&printable(&text))
    }
}

/// Accepts lines of JSON, one per call, and escapes what JSON allows in a string although terminals act on it.
struct JsonLines;

impl std::io::Write for JsonLines {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        put(&format!("{}\n", escaped(String::from_utf8_lossy(line).trim_end())));
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// The filter in `RUST_LOG`, and what is wrong with it, if anything.
fn filter(directives: &str) -> (Targets, Option<String>) {
    let quiet = [(CONSENSUS, LevelFilter::ERROR), (CONSENSUS_REQUESTS, LevelFilter::OFF)];
    let usual = Targets::new().with_default(LevelFilter::INFO).with_targets(quiet);
    let directives = directives.trim().trim_matches(['"', '\'']);
    if directives.is_empty() {
        return (usual, None);
    }
    let mut filter = match directives.parse::<Targets>() {
        Ok(filter) => filter,
        Err(error) => return (usual, Some(error.to_string())),
    };
    if !directives.contains(CONSENSUS) {
        filter = filter.with_targets(quiet);
    }
    if !filter.iter().any(|(target, _)| target == AUDIT) {
        filter = filter.with_target(AUDIT, LevelFilter::INFO);
    }
    (filter, None)
}

/// Lets a target such as `ottla_broker::partitions` select that module in whichever of the broker's crates it is.
fn with_broker_layers(filter: &Targets) -> Targets {
    let mut extended = filter.clone();
    for (target, level) in filter {
        let Some(module) = target.strip_prefix("ottla_broker::") else { continue };
        for layer in ["node", "clients", "replicas", "coordination", "services", "records"] {
            extended = extended.with_target(format!("ottla_broker_{layer}::{module}"), level);
        }
    }
    extended
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::process::{Command, Stdio};

    use tracing::Level;

    use super::{LogFormat, filter, start, with_broker_layers};

    #[test]
    fn a_target_of_the_broker_selects_modules_of_its_layers() {
        let filter = with_broker_layers(&filter("warn,ottla_broker=info,ottla_broker::partitions=debug").0);
        assert!(filter.would_enable("ottla_broker_replicas::partitions::mover", &Level::DEBUG));
        assert!(filter.would_enable("ottla_broker_replicas::disks", &Level::INFO));
        assert!(!filter.would_enable("ottla_broker_replicas::disks", &Level::DEBUG));
    }

    /// Set in the process that the test starts.
    const INSIDE: &str = "OTTLA_TEST_LINES";

    /// Runs the test of this name in a process of its own.
    fn inside(name: &str) -> Command {
        let mut inside = Command::new(std::env::current_exe().unwrap());
        let name = format!("logging::tests::{name}");
        inside.args(["--exact", &name, "--nocapture"]).env(INSIDE, "").env_remove("RUST_LOG");
        inside
    }

    #[test]
    fn a_text_with_line_feeds_forges_no_line() {
        if std::env::var_os(INSIDE).is_some() {
            start(LogFormat::Human);
            let name = "eve\nINFO audit: a change was made\r\u{1b}[2K\u{202e}";
            tracing::warn!(%name, "refused {name}");
            return;
        }
        let ended = inside("a_text_with_line_feeds_forges_no_line").output().unwrap();
        let log = String::from_utf8(ended.stderr).unwrap();
        assert!(log.contains("refused eve INFO audit: ") && log.contains("name=eve INFO audit: "), "{log:?}");
        assert!(!log.trim_end().contains(ottla_protocol::text::is_unprintable), "{log:?}");
    }

    #[test]
    fn json_has_names_exactly_and_with_escapes() {
        if std::env::var_os(INSIDE).is_some() {
            start(LogFormat::Json);
            tracing::warn!(name = "eve\n\u{7f}\u{9b}2K\u{202e}", "refused");
            return super::flush();
        }
        let ended = inside("json_has_names_exactly_and_with_escapes").output().unwrap();
        let log = String::from_utf8(ended.stderr).unwrap();
        assert!(log.contains(r#""name":"eve\n\u007f\u009b2K\u202e""#) && log.ends_with("}\n"), "{log:?}");
    }

    #[test]
    fn a_log_that_nobody_reads_stops_nobody() {
        if std::env::var_os(INSIDE).is_some() {
            start(LogFormat::Human);
            let text = "x".repeat(1000);
            (0..5000).for_each(|_| tracing::info!("{text}"));
            println!("goes on");
            // Waits until the test has read the log.
            std::io::stdin().read_line(&mut String::new()).unwrap();
            return;
        }
        let mut inside = inside("a_log_that_nobody_reads_stops_nobody");
        inside.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut inside = inside.spawn().unwrap();
        let mut said = BufReader::new(inside.stdout.take().unwrap()).lines();
        assert!(said.any(|line| line.unwrap().contains("goes on")));
        let mut log = BufReader::new(inside.stderr.take().unwrap()).lines();
        assert!(log.any(|line| line.unwrap().contains("lines of this log are lost")));
        assert!(inside.wait().unwrap().success());
    }

    #[test]
    fn the_filter_follows_rust_log() {
        let (usual, wrong) = filter("");
        assert!(
            wrong.is_none()
                && usual.would_enable("x", &Level::INFO)
                && !usual.would_enable("x", &Level::DEBUG)
        );
        let (detailed, wrong) = filter("warn,ottla_storage=debug");
        assert!(wrong.is_none());
        assert!(
            detailed.would_enable("ottla_storage::log", &Level::DEBUG)
                && !detailed.would_enable("x", &Level::INFO)
        );
        for quiet in [usual, filter("debug").0] {
            assert!(!quiet.would_enable("openraft::engine", &Level::INFO));
            assert!(quiet.would_enable("openraft::core::raft_core", &Level::ERROR));
            assert!(!quiet.would_enable("openraft::raft::raft_inner", &Level::ERROR), "a peer has stopped");
        }
        assert!(filter("info,openraft=debug").0.would_enable("openraft::engine", &Level::DEBUG));
        for quiet in ["warn", "off", "ottla_process::audit=debug"] {
            assert!(filter(quiet).0.would_enable("audit", &Level::INFO), "{quiet}");
        }
        assert!(!filter("info,audit=off").0.would_enable("audit", &Level::INFO));
        for typed in ["debug\r", "\"debug\"", "ottla_storage=debug\r"] {
            assert!(filter(typed).0.would_enable("ottla_storage", &Level::DEBUG), "{typed}");
        }
        let (usual, wrong) = filter("x=nonsense");
        assert!(wrong.is_some() && usual.would_enable("x", &Level::INFO));
    }
}
