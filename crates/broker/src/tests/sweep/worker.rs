//! One process of the sweep. It prepares a base state on its own ports, runs its share of the cases, and prints a report for each.

use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Mutex;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use anyhow::anyhow;
use tracing_subscriber::EnvFilter;

use super::support::{Late, Ports};
use super::{base, cases, check};

/// Every wait of a case has a deadline, except that for a node's threads to end. This limits the case as a whole.
const CASE_MAX: Duration = Duration::from_secs(600);
/// Marks a report among the other output of a test program.
const REPORT_PREFIX: &str = "sweep report\t";
/// Printed when the base state is complete.
pub const PREPARED_LINE: &str = "sweep base state prepared";

/// The log of all nodes in the current case.
static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());
/// The panics of the current case. A node survives most panics of its tasks, so only the hook sees them.
static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Which of how many workers this is.
#[derive(Clone, Copy)]
pub struct Share {
    pub number: u64,
    pub count: u64,
}

impl Share {
    /// The offsets in file names differ between the base states of workers, so they do not count.
    fn includes(self, case: &str) -> bool {
        let mut hasher = DefaultHasher::new();
        case.replace(|character: char| character.is_ascii_digit(), "").hash(&mut hasher);
        hasher.finish() % self.count == self.number
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All three nodes serve.
    Served,
    /// Node 1 has refused to run and said what to do, and the other two serve.
    Refused,
    TimedOut,
    Wrong,
}

impl Outcome {
    pub fn is_failure(self) -> bool {
        matches!(self, Self::TimedOut | Self::Wrong)
    }
}

pub struct Report {
    pub outcome: Outcome,
    pub case: String,
    pub detail: String,
}

impl Report {
    /// The report in a line of a worker's output, if it has one.
    pub fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split_once(REPORT_PREFIX)?.1.splitn(3, '\t');
        let (name, case, detail) = (fields.next()?, fields.next()?.to_owned(), fields.next()?.to_owned());
        let outcomes = [Outcome::Served, Outcome::Refused, Outcome::TimedOut, Outcome::Wrong];
        Some(Self { outcome: outcomes.into_iter().find(|it| format!("{it:?}") == name)?, case, detail })
    }

    fn print(&self) {
        println!("{REPORT_PREFIX}{:?}\t{}\t{}", self.outcome, self.case, self.detail.replace('\n', " "));
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} [{}] {}", self.outcome, self.case, self.detail)
    }
}

pub fn run(share: Share, selection: &str) {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| "info,openraft=error".into());
    tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(|| LogWriter).init();
    panic::set_hook(Box::new(|panic| {
        tracing::error!("{panic}");
        PANICS.lock().unwrap().push(panic.to_string());
    }));
    let ports = Ports::reserve();
    let Some(base) = attempt(&format!("base state {}", share.number), || base::prepare(&ports)) else {
        return;
    };
    println!("{PREPARED_LINE}");
    for case in cases::all(&base) {
        let name = case.to_string();
        if share.includes(&name)
            && cases::is_selected(&name, selection)
            && let Some(refusal) = attempt(&name, || check::run(&ports, &base, &case))
        {
            let outcome = if refusal.is_some() { Outcome::Refused } else { Outcome::Served };
            Report { outcome, case: name, detail: refusal.unwrap_or_default() }.print();
        }
    }
}

/// Runs `work`. If it fails or any thread panics meanwhile, reports that and returns `None`.
fn attempt<T>(case: &str, work: impl FnOnce() -> anyhow::Result<T>) -> Option<T> {
    LOG.lock().unwrap().clear();
    let (running, end) = mpsc::channel::<()>();
    let done = std::thread::scope(|scope| {
        scope.spawn(move || {
            if end.recv_timeout(CASE_MAX) == Err(RecvTimeoutError::Timeout) {
                report_failure(case, &anyhow!("a node hangs"));
                std::process::exit(1);
            }
        });
        let _running = running;
        panic::catch_unwind(AssertUnwindSafe(work))
    });
    let panics = std::mem::take(&mut *PANICS.lock().unwrap());
    let done = match panics.first() {
        Some(panic) => Err(anyhow!("{panic}")),
        None => done.expect("the hook records every panic"),
    };
    done.inspect_err(|error| report_failure(case, error)).ok()
}

fn report_failure(case: &str, error: &anyhow::Error) {
    let dir = std::env::temp_dir().join("ottla-sweep");
    let path = dir.join(format!("{}.txt", case.replace([' ', '/'], "_")));
    let log = LOG.lock().unwrap().clone();
    let detail = match std::fs::create_dir_all(&dir).and_then(|()| std::fs::write(&path, log)) {
        Ok(()) => format!("{error:#} (log: {})", path.display()),
        Err(unwritten) => format!("{error:#} (no log: {unwritten})"),
    };
    let outcome = if error.is::<Late>() { Outcome::TimedOut } else { Outcome::Wrong };
    Report { outcome, case: case.to_owned(), detail }.print();
}

struct LogWriter;

impl io::Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
