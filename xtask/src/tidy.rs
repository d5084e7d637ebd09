//! House rules that neither the compiler nor clippy checks: imports between crates, links and forbidden words.
//! Reads the tracked files and their manifests; writes nothing.

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

mod imports;
mod links;
mod text;
mod unit_tests;

/// The only crate with unsafe code, which the workspace's lints forbid.
const UNSAFE_CRATE: &str = "crates/sys/";

/// One tracked file.
struct Source {
    path: String,
    text: String,
}

impl Source {
    fn is_rust(&self) -> bool {
        self.path.ends_with(".rs")
    }

    /// A manifest of the product; those of `fuzz` and the examples are written as users write theirs.
    fn is_manifest(&self) -> bool {
        let is_outside = ["fuzz/", "examples/"].iter().any(|folder| self.path.starts_with(folder));
        self.path.ends_with("/Cargo.toml") && !is_outside
    }

    fn is_generated(&self) -> bool {
        self.path.contains("/generated/")
    }
}

/// Checks all rules in this repository, and lists every breach.
pub fn run() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("xtask has a parent directory")?;
    let sources = tracked(root)?;
    let mut breaches = Vec::new();
    for source in &sources {
        breaches.extend(text::lines(source));
        if source.is_rust() && !source.is_generated() {
            breaches.extend(text::words(source));
        }
    }
    breaches.extend(imports::check(&sources));
    breaches.extend(links::check(&sources, &|path| root.join(path).exists()));
    breaches.extend(unit_tests::check(&sources));
    breaches.extend(licences(&sources));
    if breaches.is_empty() {
        return Ok(());
    }
    let mut list = String::new();
    for breach in &breaches {
        writeln!(list, "  {breach}")?;
    }
    bail!("{} breaches of the house rules (xtask/src/tidy.rs):\n{list}", breaches.len())
}

fn tracked(root: &Path) -> Result<Vec<Source>> {
    let listed = Command::new("git")
        .args(["ls-files", "--cached", "--others", "--exclude-standard"])
        .current_dir(root)
        .output()
        .context("git ls-files")?;
    if !listed.status.success() {
        bail!("git ls-files: {}", String::from_utf8_lossy(&listed.stderr));
    }
    let mut sources = Vec::new();
    for path in String::from_utf8(listed.stdout)?.lines() {
        // Skips files that are not text (recorded frames, archives) or have just been deleted.
        let Ok(bytes) = std::fs::read(root.join(path)) else { continue };
        if let Ok(text) = String::from_utf8(bytes) {
            sources.push(Source { path: path.to_owned(), text });
        }
    }
    Ok(sources)
}

fn licences(sources: &[Source]) -> Vec<String> {
    let mut breaches = Vec::new();
    if !sources.iter().any(|s| s.path == "LICENSE" && s.text.contains("Apache License")) {
        breaches.push("LICENSE: the Apache License is missing".to_owned());
    }
    for source in sources.iter().filter(|s| s.is_manifest()) {
        for needed in ["license.workspace = true", "[lints]\nworkspace = true"] {
            let has_own_lints = needed.starts_with("[lints]") && source.path.starts_with(UNSAFE_CRATE);
            if !source.text.contains(needed) && !has_own_lints {
                breaches.push(format!("{}: lacks `{}`", source.path, needed.replace('\n', " ")));
            }
        }
    }
    breaches
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(path: &str, text: &str) -> Source {
        Source { path: path.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn a_manifest_names_the_licence_and_the_lints() {
        let licence = source("LICENSE", "Apache License");
        let good = source("crates/a/Cargo.toml", "license.workspace = true\n[lints]\nworkspace = true\n");
        assert!(licences(&[licence, good]).is_empty());
        assert_eq!(licences(&[source("crates/a/Cargo.toml", "")]).len(), 3);
    }
}
