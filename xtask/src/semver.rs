//! Semantic versioning of the crates that users link: programs written for the last release must still compile, unless the new
//! version allows breaking changes. A crate's `released-api.txt` lists the API of that release, with its
//! version in the first line.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use crate::version;

/// Compares the listing with that of the last release.
pub fn check(root: &Path, name: &str, page: &str) -> Result<()> {
    let path = released(root, name);
    let known = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let (released, known) = known.split_once('\n').context("the first line is a version")?;
    let version = version::current(root)?;
    let changelog = fs::read_to_string(root.join("CHANGELOG.md")).context("CHANGELOG.md")?;
    ensure!(
        is_last_release(released, &version, &changelog),
        "{} is that of {released}, which is not the last release in CHANGELOG.md: run `cargo xtask api --release` at that release's commit",
        path.display()
    );
    let broken = broken(known, page);
    if broken.is_empty() || series(released) != series(&version) {
        return Ok(());
    }
    broken.iter().for_each(|what| println!("{what}"));
    bail!(
        "programs written for ottla-{name} {released} do not compile any more: keep that, or raise the version {version}"
    )
}

/// Stores the listing as that of a release.
pub fn release(root: &Path, name: &str, page: &str) -> Result<()> {
    Ok(fs::write(released(root, name), format!("{}\n{page}", version::current(root)?))?)
}

fn released(root: &Path, name: &str) -> PathBuf {
    root.join("crates").join(name).join("released-api.txt")
}

/// Whether `released` is the current version or the one before it. An older listing would not protect what was added since.
fn is_last_release(released: &str, current: &str, changelog: &str) -> bool {
    let mut versions = changelog.lines().filter_map(|line| line.strip_prefix("## "));
    released == current || versions.find(|version| *version != current) == Some(released)
}

/// The part of a version that must change for a breaking change: 1.2.3 and 1.4.0 are compatible, and so are 0.2.1 and
/// 0.2.2.
pub fn series(version: &str) -> Vec<&str> {
    let parts: Vec<&str> = version.split('.').collect();
    let count = 1 + parts.iter().take_while(|part| **part == "0").count();
    parts.into_iter().take(count).collect()
}

/// A type or function of the listing.
struct Entry<'a> {
    marks: &'a str,
    lines: BTreeSet<&'a str>,
}

fn entries(page: &str) -> BTreeMap<&str, Entry<'_>> {
    let mut entries = BTreeMap::new();
    let mut last = "";
    for line in page.lines().filter(|line| !line.is_empty() && !line.starts_with("# ")) {
        if let Some(line) = line.strip_prefix("    ") {
            entries.entry(last).and_modify(|entry: &mut Entry<'_>| _ = entry.lines.insert(line));
        } else {
            let (marks, title) = line.rsplit_once("] ").unwrap_or(("", line));
            last = title;
            entries.insert(title, Entry { marks, lines: BTreeSet::new() });
        }
    }
    entries
}

fn derived(marks: &str) -> BTreeSet<&str> {
    let list = marks.split_once("derive(").and_then(|(_, rest)| rest.split_once(')'));
    list.map_or_else(BTreeSet::new, |(list, _)| list.split(", ").collect())
}

/// What programs no longer have, or have to do now.
fn broken(released: &str, page: &str) -> Vec<String> {
    let (old, new) = (entries(released), entries(page));
    let mut broken = Vec::new();
    for (title, before) in &old {
        let Some(now) = new.get(title) else {
            broken.push(format!("gone: {title}"));
            continue;
        };
        broken.extend(before.lines.difference(&now.lines).map(|line| format!("gone: {title}: {line}")));
        let (had, has) = (derived(before.marks), derived(now.marks));
        broken.extend(had.difference(&has).map(|name| format!("gone: {title}: impl {name}")));
        let is_open = before.marks.contains("non_exhaustive");
        if !is_open && now.marks.contains("non_exhaustive") {
            broken.push(format!("non_exhaustive: {title}"));
        }
        let is_demanded = |line: &&&str| match title.split(' ').next() {
            Some("trait") => !line.starts_with("provided "),
            // A new variant breaks a program's `match`; new functions and implementations do not matter.
            Some("enum") => !is_open && !line.starts_with("impl ") && !line.contains("fn "),
            _ => false,
        };
        broken.extend(
            now.lines
                .difference(&before.lines)
                .filter(is_demanded)
                .map(|line| format!("new: {title}: {line}")),
        );
    }
    broken
}

#[cfg(test)]
mod tests {
    use super::*;

    const RELEASED: &str = "# head\n\n#[derive(Clone, Debug)] enum Acks\n    All\n    fn name(&self) -> &str\n\nfn now() -> i64\n\nstruct B\n";

    #[test]
    fn what_is_added_breaks_nothing() {
        let page =
            RELEASED.replace("    All\n", "    All\n    fn other()\n    impl Display\n") + "\nstruct New\n";
        assert!(broken(RELEASED, &page.replace("Debug)", "Debug, Eq)")).is_empty());
    }

    #[test]
    fn what_programs_miss_or_must_match_is_told() {
        let broken_by = |from: &str, to: &str| broken(RELEASED, &RELEASED.replace(from, to));
        assert_eq!(broken_by("Clone, ", ""), ["gone: enum Acks: impl Clone"]);
        assert_eq!(broken_by("now() -> i64", "now() -> u64"), ["gone: fn now() -> i64"]);
        assert_eq!(broken_by("    All\n", "    All\n    None\n"), ["new: enum Acks: None"]);
        assert_eq!(broken_by("struct B", ""), ["gone: struct B"]);
        assert_eq!(broken_by("enum", "#[non_exhaustive] enum"), ["non_exhaustive: enum Acks"]);
    }

    #[test]
    fn a_listing_that_has_missed_a_release_is_noticed() {
        let changelog = "# Changelog\n## 0.1.1\n## 0.1.0\n";
        assert!(is_last_release("0.1.0", "0.1.1", changelog));
        assert!(is_last_release("0.1.1", "0.1.1", changelog));
        assert!(is_last_release("0.1.1", "0.1.2", changelog));
        assert!(!is_last_release("0.1.0", "0.1.2", changelog));
    }

    #[test]
    fn versions_that_can_take_each_others_place() {
        assert_eq!(series("0.1.0"), series("0.1.7"));
        assert_ne!(series("0.1.0"), series("0.2.0"));
        assert_eq!(series("1.2.3"), series("1.4.0"));
        assert_ne!(series("0.9.0"), series("1.0.0"));
    }
}
