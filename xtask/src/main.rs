//! Development tasks: `cargo xtask gen` and `cargo xtask api`, each also with `--check`; `cargo xtask api --release`
//! after a release, and `cargo xtask version VERSION` to begin the next; `cargo xtask tidy`.
#![allow(clippy::print_stdout, reason = "a command line tool")]

mod api;
mod r#gen;
mod semver;
mod tidy;
mod version;

use anyhow::{Result, bail};
use std::path::{Path, PathBuf};

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let root = workspace_root();
    match words.as_slice() {
        ["gen"] => r#gen::run(&root, r#gen::Mode::Write),
        ["gen", "--check"] => r#gen::run(&root, r#gen::Mode::Check),
        ["api"] => api::run(&root, true),
        ["api", "--check"] => api::run(&root, false),
        ["api", "--release"] => api::release(&root),
        ["version", new] => version::set(&root, new),
        ["tidy"] => tidy::run(),
        _ => bail!("usage: cargo xtask gen [--check] | api [--check | --release] | version VERSION | tidy"),
    }
}

fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask lies in the workspace").to_path_buf()
}
