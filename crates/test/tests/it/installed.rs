//! Brokers as child processes. The environment chooses the program, so each test runs this test program again.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ottla_test::Cluster;
use ottla_test_support::TimedOut;

const VARIABLE: &str = "OTTLA_TEST_BROKER";
/// Set in the process that a test starts.
const INSIDE: &str = "OTTLA_TEST_INSIDE";

fn broker_program() -> PathBuf {
    let own = std::env::current_exe().unwrap();
    let directories =
        ottla_test_support::other_programs().into_iter().chain(own.ancestors().map(PathBuf::from));
    let found = directories.map(|directory| directory.join("ottla-broker")).find(|path| path.is_file());
    found.expect("ottla-broker is built: make programs")
}

fn this_program(broker: &Path) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.env(VARIABLE, broker);
    command
}

/// Runs the test `name` in the role of a user's test: see [`is_inside`].
fn users_test(name: &str, broker: &Path, directory: &Path) -> Command {
    let mut command = this_program(broker);
    command.args(["--exact", &format!("installed::{name}"), "--nocapture"]);
    command.env(INSIDE, "1").env("TMPDIR", directory).stdout(Stdio::null()).stderr(Stdio::piped());
    command
}

/// In the process of [`users_test`], starts a cluster, prints its address or the error, and keeps it until standard input ends.
fn is_inside() -> bool {
    if std::env::var_os(INSIDE).is_none() {
        return false;
    }
    let cluster = Cluster::start();
    eprintln!("{}", cluster.as_ref().map_or_else(ToString::to_string, |it| it.address().to_owned()));
    std::io::stdin().read_to_end(&mut Vec::new()).unwrap();
    true
}

#[test]
fn child_processes_pass_the_tests_of_embedded_brokers() {
    // The tests of quotas are about the client crate.
    let tests = ["either::", "--skip", "throttles", "--skip", "quotas", "--test-threads=2"];
    let ran = this_program(&broker_program()).args(tests).output().unwrap();
    let said = String::from_utf8_lossy(&ran.stdout);
    assert!(ran.status.success() && said.contains("kill_of_a_node_and_of_all ... ok"), "{said}");
}

#[test]
fn children_end_with_a_test_that_is_killed() {
    if is_inside() {
        return;
    }
    let (program, directory) = (broker_program(), tempfile::tempdir().unwrap());
    let mut test =
        users_test("children_end_with_a_test_that_is_killed", "ottla-broker".as_ref(), directory.path());
    let mut test = test.env("PATH", program.parent().unwrap()).stdin(Stdio::piped()).spawn().unwrap();
    let address = BufReader::new(test.stderr.take().unwrap()).lines().next().unwrap().unwrap();
    let serving = || address.split(',').filter(|node| TcpStream::connect(node).is_ok()).count();
    assert_eq!(serving(), 3, "{address}");
    let parent = format!("\nPPid:\t{}\n", test.id());
    let is_child =
        |path: &PathBuf| fs::read_to_string(path.join("status")).is_ok_and(|it| it.contains(&parent));
    let children: Vec<_> =
        fs::read_dir("/proc").unwrap().map(|it| it.unwrap().path()).filter(is_child).collect();
    assert_eq!(children.len(), 3);

    test.kill().unwrap();
    test.wait().unwrap();
    // A zombie has no command line.
    let runs = |process: &PathBuf| fs::read(process.join("cmdline")).is_ok_and(|line| !line.is_empty());
    let deadline = Instant::now() + Duration::from_secs(60);
    while children.iter().any(runs) {
        TimedOut::check(deadline, "the end of the children");
        std::thread::yield_now();
    }
}

#[test]
fn a_missing_or_wrong_program_is_named() {
    if is_inside() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    fs::write(path("text"), "").unwrap();
    for name in ["true", "cat", "yes"] {
        symlink(Path::new("/usr/bin").join(name), path(name)).unwrap();
    }
    for (name, expected) in [
        ("missing", "No such file or directory"),
        ("text", "Permission denied"),
        ("true", "is not an ottla-broker"),
        ("yes", "is not an ottla-broker"),
        // What the program says is quoted.
        ("cat", "cat: test-node: No such file"),
    ] {
        let mut test = users_test("a_missing_or_wrong_program_is_named", &path(name), directory.path());
        let said = String::from_utf8(test.env("LC_ALL", "C").output().unwrap().stderr).unwrap();
        for part in [expected, path(name).to_str().unwrap(), VARIABLE] {
            assert!(said.contains(part), "{said}");
        }
    }
}
