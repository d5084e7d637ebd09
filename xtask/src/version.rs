//! The version of the workspace, and its copies in files that cannot refer to `workspace.package.version`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::semver;

/// Where a version stands: on each line that contains `line_with`, it is the first number behind `after`.
struct Mention {
    line_with: &'static str,
    after: &'static str,
}

/// The files with copies of the whole version.
const COPIES: [(&str, &[Mention]); 3] = [
    ("Cargo.toml", &[Mention { line_with: "path = \"crates/", after: "version = " }]),
    (
        "deploy/helm/ottla/Chart.yaml",
        &[Mention { line_with: "version:", after: ":" }, Mention { line_with: "appVersion:", after: ":" }],
    ),
    (
        "docs/operate/kubernetes.md",
        &[Mention { line_with: "registry.example.com/", after: "registry.example.com/" }],
    ),
];

/// The example asks for a series, such as `0.1`, as a user's manifest does.
const EXAMPLE: (&str, &[Mention]) =
    ("examples/rust/Cargo.toml", &[Mention { line_with: "ottla-", after: " = " }]);

/// The directories whose `Cargo.lock` lists our crates.
const WORKSPACES: [&str; 3] = [".", "fuzz", "examples/quick-start"];

/// Reads `workspace.package.version`.
pub fn current(root: &Path) -> Result<String> {
    let manifest = fs::read_to_string(root.join("Cargo.toml"))?;
    let line = manifest.lines().find_map(|line| line.strip_prefix("version = \""));
    Ok(line.context("the workspace has a version")?.trim_end_matches('"').to_owned())
}

/// The files that repeat the version, each with the text that it should have.
pub fn copies(root: &Path) -> Result<Vec<(PathBuf, String)>> {
    let version = current(root)?;
    let series = semver::series(&version).join(".");
    // A requirement matches a pre-release only if it names one.
    let requirement = if version.contains('-') { &version } else { &series };
    let mut files = Vec::new();
    for ((path, mentions), version) in
        COPIES.map(|copy| (copy, &version)).into_iter().chain([(EXAMPLE, requirement)])
    {
        let mut text = fs::read_to_string(root.join(path)).context(path)?;
        for mention in mentions {
            text = mention.rewrite(&text, version).context(path)?;
        }
        files.push((root.join(path), text));
    }
    Ok(files)
}

/// Changes the version, its copies and the lock files together. After a change of the version alone, cargo could not resolve the
/// workspace, and so could not run `cargo xtask gen`.
pub fn set(root: &Path, version: &str) -> Result<()> {
    ensure!(is_version(version), "{version} is not a version such as 1.2.3 or 1.2.3-rc.1");
    let manifest = root.join("Cargo.toml");
    let [old, new] = [&current(root)?, version].map(|version| format!("\nversion = \"{version}\""));
    fs::write(&manifest, fs::read_to_string(&manifest)?.replacen(&old, &new, 1))?;
    for (path, text) in copies(root)? {
        fs::write(path, text)?;
    }
    for workspace in WORKSPACES {
        let mut update = Command::new("cargo");
        update.args(["update", "--quiet", "--workspace"]).current_dir(root.join(workspace));
        ensure!(update.status().context("cargo")?.success(), "cargo cannot update {workspace}/Cargo.lock");
    }
    Ok(())
}

impl Mention {
    /// Fails if the text has no such mention, since a reworded file would otherwise escape the check.
    fn rewrite(&self, text: &str, version: &str) -> Result<String> {
        let (mut rewritten, mut is_found) = (String::new(), false);
        for line in text.split_inclusive('\n') {
            let found = self.find(line);
            is_found |= found.is_some();
            rewritten += &found.map_or_else(|| line.to_owned(), |old| line.replace(old, version));
        }
        ensure!(is_found, "no line with `{}` has a version", self.line_with);
        Ok(rewritten)
    }

    fn find<'a>(&self, line: &'a str) -> Option<&'a str> {
        let (_, rest) = line.split_once(self.after).filter(|_| line.contains(self.line_with))?;
        rest.split(|c| !is_in_version(c)).find(|word| word.starts_with(|c: char| c.is_ascii_digit()))
    }
}

fn is_in_version(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '.' || c == '-'
}

fn is_version(text: &str) -> bool {
    let numbers = text.split_once('-').map_or(text, |(numbers, _)| numbers);
    let is_number = |part: &str| part.parse::<u64>().is_ok_and(|number| number.to_string() == part);
    numbers.split('.').map(is_number).eq([true; 3])
        && text.chars().all(is_in_version)
        && !text.ends_with(['-', '.'])
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEPENDENCY: &Mention = &COPIES[0].1[0];

    #[test]
    fn only_our_crates_get_the_new_version() {
        let others = "b = { version = \"0.1.1\" }\nc = { path = \"crates/c\" }\n";
        let manifest = |version| format!("a = {{ path = \"crates/a\", version = \"={version}\" }}\n{others}");
        for old in ["0.1.1", "0.2.0-rc.1"] {
            assert_eq!(DEPENDENCY.rewrite(&manifest(old), "0.2.0").ok(), Some(manifest("0.2.0")));
        }
    }

    #[test]
    fn a_file_that_has_lost_its_version_is_an_error() {
        assert!(DEPENDENCY.rewrite("c = { path = \"crates/c\" }\n", "0.2.0").is_err());
    }

    #[test]
    fn malformed_versions_are_refused() {
        assert!(is_version("0.10.2") && is_version("1.0.0-rc.1"));
        for text in ["", "1.2", "v1.2.3", "1.2.3.4", "1.02.3", "1.2.3-", "1.2.3-a b"] {
            assert!(!is_version(text), "{text}");
        }
    }
}
