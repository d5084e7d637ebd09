//! Finds the files that a path stands for.

use std::io;
use std::path::{Component, Path, PathBuf};

use super::files::read_text;
use super::yaml::{self, Budget, Node, Parsed};
use crate::failure::shell_word;

const FILES_MAX: usize = 50_000;
const DIRECTORY_DEPTH_MAX: usize = 16;
const KUSTOMIZATIONS: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];

pub(super) struct File {
    pub path: PathBuf,
    /// Whether it is in a directory of Kustomize that does not list it.
    pub is_unlisted: bool,
}

pub(super) fn is_stdin(path: &Path) -> bool {
    path == Path::new("-")
}

/// Adds the file, or the YAML files below the directory. Hidden names are skipped, such as `.github` and the `..data` of a ConfigMap.
pub(super) fn find(path: &Path, files: &mut Vec<File>) -> io::Result<()> {
    // A shell's `*.yaml` includes the kustomization, and so do the patches that it names.
    match path.parent().filter(|_| is_kustomization(path)) {
        Some(directory) if directory.as_os_str().is_empty() => descend(Path::new("."), 0, false, files),
        Some(directory) => descend(directory, 0, false, files),
        None => descend(path, 0, false, files),
    }
}

fn descend(path: &Path, depth: usize, is_unlisted: bool, files: &mut Vec<File>) -> io::Result<()> {
    if files.len() >= FILES_MAX || depth > DIRECTORY_DEPTH_MAX {
        return Err(io::Error::other(format!(
            "there are more than {FILES_MAX} files, or {DIRECTORY_DEPTH_MAX} levels of directories"
        )));
    }
    if is_stdin(path) || !path.is_dir() {
        files.push(File { path: path.to_owned(), is_unlisted });
        return Ok(());
    }
    let mut entries =
        std::fs::read_dir(path)?.map(|entry| entry.map(|it| it.path())).collect::<io::Result<Vec<_>>>()?;
    entries.sort();
    let kustomization = entries.iter().find(|entry| is_kustomization(entry));
    let mut listed = kustomization.map_or(Ok(Vec::new()), |file| resources(path, file))?;
    listed.sort();
    listed.dedup();
    for entry in &listed {
        descend(entry, depth + 1, is_unlisted, files)?;
    }
    for entry in
        entries.iter().filter(|entry| listed.binary_search(entry).is_err() && !is_kustomization(entry))
    {
        let is_hidden = entry.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        let is_yaml = entry
            .extension()
            .is_some_and(|it| it.eq_ignore_ascii_case("yaml") || it.eq_ignore_ascii_case("yml"));
        if !is_hidden && (is_yaml || entry.is_dir()) {
            descend(entry, depth + 1, is_unlisted || kustomization.is_some(), files)?;
        }
    }
    Ok(())
}

fn is_kustomization(path: &Path) -> bool {
    path.file_name().is_some_and(|name| KUSTOMIZATIONS.iter().any(|it| name == *it))
}

/// The files and directories that a kustomization lists. Fails if it does anything else.
fn resources(directory: &Path, kustomization: &Path) -> io::Result<Vec<PathBuf>> {
    let text = read_text(kustomization, &mut { super::files::BYTES_MAX })?;
    let listed = yaml::parse(&text, &mut Budget::default()).and_then(|documents| {
        let lists =
            documents.iter().map(|document| own_resources(directory, &document.without_empty_fields()));
        lists.collect::<Parsed<Vec<_>>>()
    });
    listed.map(|lists| lists.concat()).map_err(|problem| {
        io::Error::other(format!(
            "{}:{}: {}, so Kustomize must render this directory: run `kubectl kustomize {} | ottla diff -`, or `ottla apply - --yes` in its place",
            kustomization.display(),
            problem.line,
            problem.text,
            shell_word(&directory.to_string_lossy())
        ))
    })
}

fn own_resources(directory: &Path, document: &Node) -> Parsed<Vec<PathBuf>> {
    document.check()?;
    let mut paths = Vec::new();
    for field in document.entries("a kustomization")? {
        match &*field.key {
            "apiVersion" | "kind" | "metadata" => {}
            "resources" => {
                for item in field.value.list("resources")? {
                    let name = item.text("a resource")?;
                    let parts = || Path::new(name).components().filter(|part| *part != Component::CurDir);
                    let path = directory.join(PathBuf::from_iter(parts()));
                    if path == directory
                        || !parts().all(|part| matches!(part, Component::Normal(_)))
                        || !path.exists()
                    {
                        return Err(
                            item.problem(format!("the resource {name} is not a file of this directory"))
                        );
                    }
                    paths.push(path);
                }
            }
            _ if field.value.one_or_more().is_empty() => {}
            key => return Err(yaml::Problem { line: field.line, text: format!("it has {key}") }),
        }
    }
    Ok(paths)
}
