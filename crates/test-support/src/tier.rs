//! A tier of tests chooses how many seeds they run, and which programs they start. It never changes what is checked of one seed.

use std::path::{Path, PathBuf};

/// Returns `deep` in `make test-deep`, which sets `OTTLA_TEST_DEEP`, and otherwise `usual`.
pub fn by_tier<T>(usual: T, deep: T) -> T {
    if std::env::var_os("OTTLA_TEST_DEEP").is_some_and(|value| !value.is_empty()) { deep } else { usual }
}

/// The directory that `OTTLA_BIN` names, whose programs are tested instead of cargo's. A relative path begins at the repository's root.
pub fn other_programs() -> Option<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("crates/test-support");
    std::env::var_os("OTTLA_BIN")
        .filter(|directory| !directory.is_empty())
        .map(|directory| root.join(directory))
}

/// The program that cargo has built at the path `built`, or the one of that name in `OTTLA_BIN`.
pub fn program(built: &str) -> PathBuf {
    let name = Path::new(built).file_name().expect("the path of a program");
    other_programs().map_or_else(|| built.into(), |directory| directory.join(name))
}
