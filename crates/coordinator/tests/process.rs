//! The real program. Cargo builds it for `cargo test` only because this file exists, and the clusters of `integration-tests` need it.

use std::process::Command;

#[test]
fn the_program_names_its_version() {
    let program = ottla_test_support::program(env!("CARGO_BIN_EXE_ottla-coordinator"));
    let output = Command::new(program).arg("--version").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(
        String::from_utf8(output.stdout).unwrap(),
        format!("ottla-coordinator {}\n", env!("CARGO_PKG_VERSION"))
    );
}
