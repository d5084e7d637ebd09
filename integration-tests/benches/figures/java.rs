//! Loads from Java's client (`Loads.java`). One process serves both brokers, so that it is equally warm for both.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use ottla_integration_tests::clients;

use crate::turns::Side;

/// Dropping it kills the process.
pub struct Java {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Java {
    pub fn start() -> Java {
        let mut command = Command::new("java");
        command.args(["-Xmx512m", "-XX:+UseSerialGC", "-cp", &clients::java_class_path(), "Loads"]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("Java starts");
        Java { output: BufReader::new(child.stdout.take().expect("a pipe")), child }
    }

    /// Runs a load of `Loads.java`, and returns its figures.
    pub fn run<const FIGURES: usize>(
        &mut self,
        load: &str,
        side: &Side,
        topic: &str,
        length: Duration,
    ) -> [f64; FIGURES] {
        let input = self.child.stdin.as_mut().expect("a pipe");
        writeln!(input, "{} {topic} {} {load}", side.address, length.as_millis()).expect("Java runs");
        let mut line = String::new();
        self.output.read_line(&mut line).expect("text");
        let figures: Vec<f64> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        figures.try_into().unwrap_or_else(|_| panic!("the load {load} failed: {line}"))
    }
}

impl Drop for Java {
    fn drop(&mut self) {
        // It may already have ended.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
