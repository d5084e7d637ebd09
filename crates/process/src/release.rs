//! The version and the commit that this program was built from.
//!
//! Only a program's `main` reads the commit, from the compile-time variable `OTTLA_COMMIT`. If a library did, every commit would rebuild
//! that library and all crates that depend on it.

use std::sync::OnceLock;

/// The version of the workspace, which all its crates share.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// Records the commit for the log and the metrics. An empty value counts as none, and the first commit recorded stays.
pub fn set_commit(commit: Option<&'static str>) {
    if let Some(commit) = commit.filter(|commit| !commit.is_empty()) {
        COMMIT.get_or_init(|| commit);
    }
}

/// The commit of a packaged program, or `unknown` for any other build.
#[must_use]
pub fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or("unknown")
}
