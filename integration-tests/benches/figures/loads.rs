//! Loads from Java's client (`Loads.java`) and franz-go (`joins.go`). One process serves both brokers, so that it is
//! equally warm for both.

use std::process::Command;
use std::time::Duration;

use ottla_integration_tests::bench::run_load;
use ottla_integration_tests::clients;
use ottla_integration_tests::program::Program;

use crate::turns::Side;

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
        run_load(&mut self.0, load, side.address, &side.topic(topic), length)
    }
}
