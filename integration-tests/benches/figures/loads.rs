//! Loads from Java's client (`Loads.java`) and franz-go (`joins.go`). One process serves both brokers, so that it is
//! equally warm for both.

use std::process::Command;
use std::time::Duration;

use ottla_integration_tests::clients;
use ottla_integration_tests::program::Program;

use crate::turns::Side;

/// A load that hangs fails its part, and the run goes on.
const PATIENCE: Duration = Duration::from_secs(150);

/// Dropping it kills the process.
pub struct Loads(Program);

impl Loads {
    pub fn java() -> Loads {
        let options = ["-Xmx512m", "-XX:+UseSerialGC", "-cp", &clients::java_class_path(), "Loads"];
        Loads(Program::start(Command::new("java").args(options)))
    }

    /// For latencies: in a JVM without the optimizing compiler, whose threads would take the cores from the brokers.
    pub fn calm_java() -> Loads {
        Loads(Program::start(&mut clients::java("Loads")))
    }

    pub fn joins() -> Loads {
        Loads(Program::start(&mut clients::franz("joins")))
    }

    /// Runs a load, and returns its figures.
    pub fn run<const FIGURES: usize>(
        &mut self,
        load: &str,
        side: &Side,
        topic: &str,
        length: Duration,
    ) -> [f64; FIGURES] {
        let topic = side.topic(topic);
        self.0.write_line(&format!("{} {topic} {} {load}", side.address, length.as_millis()));
        let line =
            self.0.lines.recv_timeout(length + PATIENCE).unwrap_or_else(|_| panic!("the load {load} failed"));
        let figures: Vec<f64> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        figures.try_into().unwrap_or_else(|_| panic!("the load {load} failed: {line}"))
    }
}
