//! Runs external clients: kcat, and the Python, Java and Go programs, which `make setup` installs into `.venv`.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// For a program that only runs for seconds, too short for an optimizing compiler to pay off.
pub(crate) const BRIEF_JVM_OPTIONS: [&str; 2] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];

/// The root of the repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("a parent directory").to_owned()
}

/// Runs `integration-tests/clients/SCRIPT` in the virtual environment. Panics with its output if it fails.
pub fn python(script: &str, arguments: &[&str]) -> String {
    finish(script, python_command(script).args(arguments).stdin(Stdio::null()).output())
}

/// The command for `integration-tests/clients/SCRIPT` in the virtual environment.
pub fn python_command(script: &str) -> Command {
    let interpreter = root().join(".venv/bin/python");
    assert!(interpreter.exists(), "{} is missing: make setup", interpreter.display());
    let mut command = Command::new(interpreter);
    command.arg(root().join("integration-tests/clients").join(script));
    command
}

/// The command for a program of `integration-tests/clients/go`, which uses franz-go.
pub fn franz(program: &str) -> Command {
    let path = root().join(".venv/bin/franz");
    assert!(path.exists(), "{} is missing: make setup", path.display());
    let mut command = Command::new(path);
    command.arg(program);
    command
}

/// The command for a program of `integration-tests/clients/java`, which uses Java's client.
pub fn java(program: &str) -> Command {
    let mut command = Command::new("java");
    command.args(BRIEF_JVM_OPTIONS).args(["-Xmx256m", "-cp"]);
    command.arg(java_class_path()).arg(program);
    command
}

/// The programs of `integration-tests/clients/java`, and Kafka's jars.
pub fn java_class_path() -> String {
    let home = root().join(".venv/java");
    assert!(home.join("classes").exists(), "{} is missing: make setup", home.display());
    format!("{0}/classes:{0}/lib/*", home.display())
}

/// Runs a Java program with these arguments and input, and returns its output. Panics with its output if it fails.
pub fn run_java(program: &str, arguments: &[&str], input: &str) -> String {
    let mut command = java(program);
    command.args(arguments);
    run_with_input(program, command, input)
}

fn run_with_input(program: &str, mut command: Command, input: &str) -> String {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = command.spawn().and_then(|mut child| {
        // The program prints little before it has read all input, and ends when the input is closed.
        child.stdin.take().expect("a pipe").write_all(input.as_bytes())?;
        child.wait_with_output()
    });
    finish(program, output)
}

/// Lets Java's client write and read topics with various settings, and checks the results.
#[derive(Default)]
pub struct JavaTries {
    input: String,
    expected: Vec<String>,
    properties: Vec<String>,
}

impl JavaTries {
    /// Adds a topic with these settings. `expected` is `ok`, or a part of the client's error.
    pub fn add(&mut self, topic: &str, settings: &[(&str, &str)], expected: &str) {
        self.input.push_str(topic);
        for (key, value) in settings {
            self.input.push_str(&format!("\t{key}={value}"));
        }
        self.input.push('\n');
        self.expected.push(expected.to_owned());
    }

    /// Lets the client request tokens at this URL.
    pub fn allow_url(&mut self, url: &str) {
        self.set_property("org.apache.kafka.sasl.oauthbearer.allowed.urls", url);
    }

    /// Sets a system property of Java.
    pub fn set_property(&mut self, name: &str, value: &str) {
        self.properties.push(format!("\"-D{name}={value}\""));
    }

    /// Runs all of them in one process, one after the other.
    pub fn run(self) {
        let mut command = java("Secured");
        command.env("JDK_JAVA_OPTIONS", self.properties.join(" "));
        let said = run_with_input("Secured", command, &self.input);
        assert_eq!(said.lines().count(), self.expected.len(), "{said}");
        for ((said, expected), asked) in said.lines().zip(&self.expected).zip(self.input.lines()) {
            assert!(said.contains(expected.as_str()), "{asked}: {said}");
        }
    }
}

/// The command for kcat with the system's librdkafka. Cargo's library path has the one that the tests link, without TLS and SCRAM.
pub fn kcat_command() -> Command {
    let mut command = Command::new("kcat");
    command.env_remove("LD_LIBRARY_PATH");
    command
}

/// Runs kcat. Panics with its output if it fails.
pub fn kcat(arguments: &[&str]) -> String {
    finish("kcat", kcat_command().args(arguments).stdin(Stdio::null()).output())
}

fn finish(name: &str, output: std::io::Result<Output>) -> String {
    let output = output.unwrap_or_else(|error| panic!("{name}: {error} (make setup installs it)"));
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        output.status.success(),
        "{name} ended with {}:\n{text}\n{}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    text
}
