//! `ottla-broker test-node`: the [embedded](super::embedded) broker as a child process of a test. The other side is `child.rs` in the crate
//! `ottla-test`. Both write lines; an error ends the process, and is the last line of standard error.
//!
//! | on standard input | on standard output |
//! | --- | --- |
//! | | [`GREETING`] |
//! | the settings, as a JSON array of `key=value` | `ready`, when the broker serves |
//! | `faults`, and the bytes of a ManageFaults request as a JSON array | the response's bytes, or `null` if the broker has ended |
//! | `stop`, or `stop-at-once` without a handover | |
//!
//! The process exits as soon as its input ends, so that it cannot outlive a test that is killed.

use std::io::{self, Write as _};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, OnceLock};
use std::thread;

use anyhow::{Context as _, bail};
use ottla_broker_clients::shell::Shell;
use ottla_process::config::LogFormat;
use ottla_process::shutdown::Reason;
use ottla_process::{logging, runner};
use ottla_protocol::generated::manage_faults::ManageFaultsRequest;
use ottla_protocol::wire::Message as _;
use ottla_storage::files::real::RealFiles;

use crate::startup::embedded;
use crate::startup::faults::FaultControl;

/// The number is the version of this protocol. Raise it on both sides with any change that an earlier release would misunderstand.
const GREETING: &str = "ottla-broker test-node 1";

pub(super) fn serve() -> anyhow::Result<()> {
    let (sender, lines) = mpsc::channel();
    thread::Builder::new().spawn(move || read_input(&sender)).context("starting a thread")?;
    say(GREETING)?;
    let settings: Vec<String> = serde_json::from_str(&lines.recv()?).context("reading the settings")?;
    let config = embedded::configuration(&settings)?;
    logging::start(LogFormat::Human);
    runner::watch_panics();
    runner::raise_descriptor_limit();
    let faults = Arc::new(OnceLock::new());
    let created = |shell: Shell| {
        let faults = faults.clone();
        let obey = move || {
            if let Err(error) = obey(&lines, &shell, &faults) {
                shell.shutdown.request(Reason::Fatal(runner::in_one_line(&error)));
            }
        };
        thread::Builder::new().spawn(obey).map(drop).context("starting a thread")
    };
    embedded::run(config, Arc::new(RealFiles), created, |control| {
        faults.get_or_init(|| control);
        // This fails only if the test has ended, which `read_input` notices.
        say("ready").ok();
    })
}

/// Has a thread of its own, so that it sees the end of the input whatever the broker waits for.
fn read_input(sender: &Sender<String>) {
    for line in io::stdin().lines().map_while(Result::ok) {
        // Without a receiver, the process is stopping already.
        sender.send(line).ok();
    }
    std::process::exit(1);
}

fn obey(lines: &Receiver<String>, shell: &Shell, faults: &OnceLock<FaultControl>) -> anyhow::Result<()> {
    for line in lines {
        match line.split_once(' ').unwrap_or((&line, "")) {
            ("stop", "") => shell.shutdown.request(Reason::Embedder { hand_over: true }),
            ("stop-at-once", "") => shell.shutdown.request(Reason::Embedder { hand_over: false }),
            ("faults", bytes) => {
                let request = ManageFaultsRequest::decode(serde_json::from_str::<Vec<u8>>(bytes)?.into(), 0)?;
                let response = faults.get().and_then(|control| control.call_blocking(request));
                let bytes = response.map(|response| response.encode(0)).transpose()?;
                say(&serde_json::to_string(&bytes.as_deref())?)?;
            }
            _ => bail!("unknown command on standard input: {line:?}"),
        }
    }
    Ok(())
}

fn say(line: &str) -> anyhow::Result<()> {
    writeln!(io::stdout(), "{line}").context("writing to standard output")
}
