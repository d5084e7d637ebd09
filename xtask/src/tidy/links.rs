//! Checks that the relative links of Markdown pages resolve, and so do the paths of manual pages that any
//! file names, such as those in messages and alerts. Anchors are checked too.

use std::collections::{BTreeMap, BTreeSet};

use super::Source;

const MANUAL: &str = "docs/";

/// `exists` says whether the repository has a file or directory at a path.
pub(super) fn check(sources: &[Source], exists: &dyn Fn(&str) -> bool) -> Vec<String> {
    let pages = sources.iter().filter(|source| source.path.ends_with(".md"));
    let anchors: BTreeMap<_, _> = pages.map(|page| (page.path.as_str(), anchors(&page.text))).collect();
    let mut breaches = Vec::new();
    for source in sources {
        let mut targets: BTreeSet<String> = manual_paths(&source.text).map(str::to_owned).collect();
        if source.path.ends_with(".md") {
            targets.extend(links(&source.text).iter().map(|link| resolve(&source.path, link)));
        }
        for target in targets {
            let (path, anchor) = target.split_once('#').unwrap_or((&target, ""));
            if path.starts_with("..") || !exists(path) {
                breaches.push(format!("{}: {target}: no such file", source.path));
            } else if !anchor.is_empty() && anchors.get(path).is_some_and(|known| !known.contains(anchor)) {
                breaches.push(format!("{}: {target}: no such heading", source.path));
            }
        }
    }
    breaches
}

/// The paths of manual pages in a text, from the root of the repository. URLs are left out.
fn manual_paths(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().filter(|line| line.contains(MANUAL));
    let words = lines.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && !"/.-_#".contains(c)));
    words
        .filter(|word| !word.starts_with("//"))
        .filter_map(|word| Some(word[word.find(MANUAL)?..].trim_end_matches('.')))
        .filter(|path| path.ends_with(".md") || path.contains(".md#"))
}

/// The lines outside of fenced code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    page.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// The targets of the links that are not URLs.
fn links(page: &str) -> Vec<String> {
    let text = Vec::from_iter(prose(page)).join("\n");
    let outside_code = text.split("\n\n").flat_map(|paragraph| paragraph.split('`').step_by(2));
    outside_code
        .flat_map(|part| part.split("](").skip(1))
        .filter_map(|rest| Some(rest.split_once(')')?.0.to_owned()))
        .filter(|target| !target.contains(':'))
        .collect()
}

/// The target of a page's link, from the root of the repository.
fn resolve(page: &str, link: &str) -> String {
    if link.starts_with('#') {
        return format!("{page}{link}");
    }
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in link.split('/').filter(|part| *part != ".") {
        if part == ".." && parts.last().is_some_and(|last| *last != "..") {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    parts.join("/")
}

/// The anchors that GitHub gives to the headings. Those of repeated headings are numbered.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in prose(page).filter(|line| line.starts_with('#')) {
        let mut plain = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        plain.retain(|c| c.is_alphanumeric() || "-_".contains(c));
        let (mut anchor, mut count) = (plain.clone(), 0);
        while !anchors.insert(anchor) {
            count += 1;
            anchor = format!("{plain}-{count}");
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `@` stands for the manual's directory, so that this file passes its own rule.
    fn breach_count(path: &str, text: &str) -> usize {
        let page = ("@repair/disk.md", "# A `full` disk?\n## Steps\n## Steps\n```sh\n# comment\n```\n");
        let sources = [page, (path, text)]
            .map(|(path, text)| Source { path: path.replace('@', MANUAL), text: text.replace('@', MANUAL) });
        check(&sources, &|path| sources.iter().any(|source| source.path == path)).len()
    }

    #[test]
    fn links_need_their_file_and_heading() {
        let count =
            |target| breach_count("@start/a.md", &format!("# Top\n\n[`a` link]({target}), `[code](none)`"));
        for good in [
            "#top",
            "./a.md",
            "../repair/disk.md#a-full-disk",
            "../repair/disk.md#steps-1",
            "https://example.com/a.md",
        ] {
            assert_eq!(count(good), 0, "{good}");
        }
        for bad in ["#steps", "disk.md", "../repair/disk.md#comment", "../../../@repair/disk.md"] {
            assert_eq!(count(bad), 1, "{bad}");
        }
    }

    #[test]
    fn manual_paths_in_code_are_checked() {
        assert_eq!(breach_count("a.rs", "see @repair/disk.md#steps. Or https://example.com/@a.md"), 0);
        assert_eq!(breach_count("a.rs", "see @disk.md. Or \"/../@a.md\", or (@repair/disk.md#none)"), 3);
    }
}
