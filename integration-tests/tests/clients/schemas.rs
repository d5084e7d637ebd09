//! The walk-through of `docs/develop/schemas.md`, with Confluent's serializer for Python.

use std::process::Command;

use ottla_integration_tests::broker::{free_port, programs};
use ottla_integration_tests::{Broker, cli, clients, work_directory};

#[test]
fn the_walk_through_prints_what_the_manual_says() {
    let page = std::fs::read_to_string(clients::root().join("docs/develop/schemas.md")).expect("the page");
    let section = page.split("\n## ").nth(1).expect("a first section");
    let blocks =
        |language| section.split("```").filter_map(|it| it.strip_prefix(language)).collect::<String>();
    let (script, expected) = (blocks("sh\n"), blocks("text\n"));
    assert!(script.contains("AvroSerializer"), "{section}");

    let registry = format!("127.0.0.1:{}", free_port());
    let broker = Broker::start_with(&[("ottla.registry.listener", &registry)]);
    let script = script.replace("localhost:8081", &registry).replace("localhost:9092", &broker.bootstrap());
    let work = tempfile::tempdir_in(work_directory()).expect("a directory");
    let (python, others) = (clients::root().join(".venv/bin"), std::env::var("PATH").expect("a path"));
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("exec 2>&1\n{script}")]).current_dir(work.path());
    shell.env("PATH", format!("{}:{}:{others}", programs().display(), python.display()));
    shell.env("OTTLA_BOOTSTRAP", broker.bootstrap()).env("OTTLA_CONFIG", "/dev/null");
    let output = shell.output().expect("a shell");
    assert_eq!((cli::text(&output.stdout), output.status.code()), (expected, Some(0)));
}
