//! Uses the Docker engine of this machine through its command.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use ottla_test_support::TimedOut;

pub const SERVER_IMAGES: [&str; 2] = ["ottla-broker", "ottla-coordinator"];

/// Fails the test unless there is an engine with these local images, so that none is pulled from a registry.
pub fn require(images: &[&str]) {
    let has_engine = run(&["version"]).is_ok_and(|output| output.status.success());
    assert!(has_engine, "missing: a Docker engine that this user may use (Debian's package: docker.io)");
    for image in images {
        assert!(has_image(image), "missing: the image {image}, which make images builds");
    }
}

fn has_image(name: &str) -> bool {
    run(&["image", "inspect", name]).is_ok_and(|output| output.status.success())
}

fn run(arguments: &[&str]) -> std::io::Result<Output> {
    Command::new("docker").args(arguments).stdin(Stdio::null()).output()
}

/// Runs `docker`, and returns its output.
///
/// # Errors
/// The error output of the command.
pub fn try_docker(arguments: &[&str]) -> Result<String, String> {
    let output = run(arguments).map_err(|error| error.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Runs `docker`, and returns its output. Any failure may be that of one of our programs, unless the engine says that it gave up waiting.
pub fn docker(arguments: &[&str]) -> String {
    try_docker(arguments).unwrap_or_else(|error| {
        let what = format!("docker {}: {error}", arguments.join(" "));
        if ["context deadline exceeded", "did not receive an exit event"]
            .iter()
            .any(|late| error.contains(late))
        {
            TimedOut::raise(what);
        }
        panic!("{what}")
    })
}

/// Runs a shell script in a container with these options. The programs of this machine are mounted, since our images
/// only contain our binaries.
pub fn shell(options: &[&str], script: &str) -> String {
    let mut arguments = vec!["run", "--user", "0", "--tmpfs", "/run", "--no-healthcheck"];
    let programs = ["/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc/alternatives"];
    let mounts = programs.into_iter().filter(|path| Path::new(path).exists());
    let mounts: Vec<_> = mounts.map(|path| format!("--volume={path}:{path}:ro")).collect();
    arguments.extend(mounts.iter().map(String::as_str));
    arguments.extend(options);
    arguments.extend(["--entrypoint", "/bin/sh", "ottla-broker", "-c", script]);
    docker(&arguments)
}
