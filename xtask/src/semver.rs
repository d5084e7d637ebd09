//! Compatibility of the crates that users link: programs written for the last release must still compile, unless an upgrade step in the
//! changelog names what has changed. A crate's `released-api.txt` lists the API of that release, with its version in the first line.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use crate::version;

/// The heading of the upgrade steps in a release's section of the changelog.
const STEPS: &str = "**Before you upgrade**";

/// Compares the listing with that of the last release.
pub fn check(root: &Path, name: &str, page: &str) -> Result<()> {
    let path = released(root, name);
    let known = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let changelog = fs::read_to_string(root.join("CHANGELOG.md")).context("CHANGELOG.md")?;
    compare(name, &known, page, &version::current(root)?, &changelog)
}

fn compare(name: &str, known: &str, page: &str, version: &str, changelog: &str) -> Result<()> {
    let (released, known) = known.split_once('\n').context("the first line is a version")?;
    ensure!(
        is_last_release(released, version, changelog),
        "crates/{name}/released-api.txt is that of {released}, which is not the last release in CHANGELOG.md: run `cargo xtask api --release` at that release's commit"
    );
    // The steps of a release that is already recorded do not cover later changes.
    let steps = if released == version { String::new() } else { upgrade_steps(changelog, version) };
    let unannounced = unannounced(broken(known, page), &steps);
    if unannounced.is_empty() {
        return Ok(());
    }
    unannounced.iter().for_each(|change| println!("`{}`: {}", change.item, change.what));
    bail!(
        "programs written for ottla-{name} {released} do not compile any more: keep these items, or name each of them in backticks \
         under {STEPS} in the next release's section of CHANGELOG.md"
    )
}

/// The upgrade steps in the section of `version`.
fn upgrade_steps(changelog: &str, version: &str) -> String {
    let section = changelog.lines().skip_while(|line| line.strip_prefix("## ") != Some(version)).skip(1);
    let steps = section.take_while(|line| !line.starts_with("## ")).skip_while(|line| *line != STEPS).skip(1);
    steps.take_while(|line| !line.starts_with("**") && !line.starts_with('#')).collect::<Vec<_>>().join("\n")
}

/// The changes whose item is not named in backticks in `steps`.
fn unannounced(mut changes: Vec<Break>, steps: &str) -> Vec<Break> {
    let named: BTreeSet<&str> = steps.split('`').skip(1).step_by(2).map(path_at_start).collect();
    changes.retain(|change| !named.contains(change.item.as_str()));
    changes
}

/// `Client::new` of `Client::new(address)`, and `id` of `id: i32`.
fn path_at_start(text: &str) -> &str {
    let end = text.find(|sign: char| !sign.is_alphanumeric() && !"_:".contains(sign)).unwrap_or(text.len());
    text[..end].trim_end_matches(':')
}

/// The name in a line of the listing, such as `async fn close(self)` or `struct Client`.
fn declared_name(line: &str) -> &str {
    const KEYWORDS: [&str; 8] = ["provided", "const", "async", "unsafe", "fn", "struct", "enum", "trait"];
    line.split(' ').find(|word| !KEYWORDS.contains(word)).map_or(line, path_at_start)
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

/// A change after which a program may no longer compile.
struct Break {
    /// What an upgrade step has to name: `Type`, `function` or `Type::member`.
    item: String,
    what: String,
}

/// What programs no longer have, or have to do now.
fn broken(released: &str, page: &str) -> Vec<Break> {
    let (old, new) = (entries(released), entries(page));
    let mut broken = Vec::new();
    for (title, before) in &old {
        let name = declared_name(title);
        let of_type = |what: String| Break { item: name.to_owned(), what };
        let of_member = |change: &str, line: &str| {
            let is_named = !line.starts_with("impl ") && !declared_name(line).is_empty();
            let item = if is_named { format!("{name}::{}", declared_name(line)) } else { name.to_owned() };
            Break { item, what: format!("{change}: {title}: {line}") }
        };
        let Some(now) = new.get(title) else {
            broken.push(of_type(format!("gone: {title}")));
            continue;
        };
        broken.extend(before.lines.difference(&now.lines).map(|line| of_member("gone", line)));
        let (had, has) = (derived(before.marks), derived(now.marks));
        broken.extend(had.difference(&has).map(|name| of_type(format!("gone: {title}: impl {name}"))));
        let is_open = before.marks.contains("non_exhaustive");
        if !is_open && now.marks.contains("non_exhaustive") {
            broken.push(of_type(format!("non_exhaustive: {title}")));
        }
        let is_demanded = |line: &&&str| match title.split(' ').next() {
            Some("trait") => !line.starts_with("provided "),
            // A new variant breaks a program's `match`; new functions and implementations do not matter.
            Some("enum") => !is_open && !line.starts_with("impl ") && !line.contains("fn "),
            _ => false,
        };
        broken.extend(
            now.lines.difference(&before.lines).filter(is_demanded).map(|line| of_member("new", line)),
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
        let broken_by = |from: &str, to: &str| -> Vec<String> {
            broken(RELEASED, &RELEASED.replace(from, to)).into_iter().map(|change| change.what).collect()
        };
        assert_eq!(broken_by("Clone, ", ""), ["gone: enum Acks: impl Clone"]);
        assert_eq!(broken_by("now() -> i64", "now() -> u64"), ["gone: fn now() -> i64"]);
        assert_eq!(broken_by("    All\n", "    All\n    None\n"), ["new: enum Acks: None"]);
        assert_eq!(broken_by("struct B", ""), ["gone: struct B"]);
        assert_eq!(broken_by("enum", "#[non_exhaustive] enum"), ["non_exhaustive: enum Acks"]);
    }

    /// Checks version 0.2.0, which has removed `Acks::name` and `now`, against a listing of `released`.
    fn accepts_removals(released: &str, changelog: &str) -> bool {
        let page = RELEASED.replace("    fn name(&self) -> &str\n", "").replace("fn now() -> i64", "");
        compare("test", &format!("{released}\n{RELEASED}"), &page, "0.2.0", changelog).is_ok()
    }

    #[test]
    fn a_removal_needs_a_current_upgrade_step_that_names_the_item() {
        let both = "* `Acks::name` and\n  `now()` are removed.\n";
        let section = |text: &str| format!("# Changelog\n\n## 0.2.0\n\n{text}\n## 0.1.4\n");
        assert!(accepts_removals("0.1.4", &section(&format!("{STEPS}\n\n{both}"))));
        assert!(!accepts_removals("0.2.0", &section(&format!("{STEPS}\n\n{both}"))), "it is released");
        for changelog in [
            section(""),
            section(both),
            section(&format!("{STEPS}\n\n* `Acks::name` is removed now.\n")),
            section(&format!("{STEPS}\n\n* `Acks`, `Acks::names` and `now` have changed.\n")),
            section(&format!("{STEPS}\n\n* Stop.\n\n**Added**\n\n{both}")),
            section("") + &format!("{STEPS}\n\n{both}"),
        ] {
            assert!(!accepts_removals("0.1.4", &changelog), "{changelog}");
        }
    }

    #[test]
    fn members_are_named_with_their_type() {
        let released = "struct typed::Encoder<T>\n    id: i32\n    async fn close(self)\n    impl Display\n";
        let items: Vec<_> =
            broken(released, "struct typed::Encoder<T>\n").into_iter().map(|change| change.item).collect();
        assert_eq!(items, ["typed::Encoder::close", "typed::Encoder::id", "typed::Encoder"]);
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
