//! Reads the files that describe a cluster, and collects their mistakes.

use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use ottla_admin::apply::{Mistake, Origin, Purpose, Wanted};
use ottla_protocol::settings::typed;

use super::paths::{File, find, is_stdin};
use super::yaml::{self, Budget, Parsed, Problem};
use super::{format, strimzi};

/// The limit for all files together.
pub(super) const BYTES_MAX: u64 = 16 << 20;

/// What the files say.
pub(super) struct Contents {
    pub wanted: Wanted,
    pub notes: Vec<String>,
    pub mistakes: Vec<Mistake>,
    pub purpose: Purpose,
    /// Whether any document describes something, even if only an empty list.
    pub has_document: bool,
    /// The label `strimzi.io/cluster` of the first document that has one.
    pub strimzi_cluster: Option<(String, Origin)>,
    pub budget: Budget,
}

/// The file that is being read.
pub(super) struct Source<'a> {
    name: std::sync::Arc<str>,
    /// Paths in the file are relative to it.
    directory: &'a Path,
}

impl Source<'_> {
    pub fn at(&self, line: usize) -> Origin {
        Origin { file: self.name.clone(), line }
    }

    pub fn path(&self, written: &str) -> PathBuf {
        self.directory.join(typed::path(Path::new(written)))
    }
}

impl Contents {
    pub fn new(purpose: Purpose) -> Contents {
        let (wanted, notes, mistakes) = Default::default();
        Contents {
            wanted,
            notes,
            mistakes,
            purpose,
            has_document: false,
            strimzi_cluster: None,
            budget: Budget::default(),
        }
    }

    /// Each path is a file, a directory, or `-` for standard input.
    pub fn read(paths: &[PathBuf], purpose: Purpose) -> Contents {
        let mut contents = Contents::new(purpose);
        let whole = |path: &Path| Origin { file: name_of(path).into(), line: 0 };
        let mut files = Vec::new();
        for path in paths.iter().map(typed::path) {
            let before = files.len();
            match find(&path, &mut files) {
                Err(error) => contents.mistakes.push(Mistake::at(&whole(&path), error.to_string())),
                Ok(()) if files.len() == before => {
                    contents
                        .mistakes
                        .push(Mistake::at(&whole(&path), "the directory has no files named *.yaml or *.yml"));
                }
                Ok(()) => {}
            }
        }
        let (mut seen, mut bytes_left) = (BTreeSet::new(), BYTES_MAX);
        files.sort_by_key(|file| file.is_unlisted);
        files.retain(|File { path, .. }| seen.insert(path.canonicalize().unwrap_or_else(|_| path.clone())));
        for file @ File { path, .. } in &files {
            match read_text(path, &mut bytes_left) {
                Ok(text) => contents.add_file(file, &text),
                Err(error) => contents.mistakes.push(Mistake::at(&whole(path), error.to_string())),
            }
            if bytes_left == 0 || contents.budget.is_exhausted() {
                break;
            }
        }
        if contents.mistakes.is_empty() && !contents.has_document {
            let text =
                "the files describe nothing: expected topics, users, acls, quotas or schemas".to_owned();
            contents.mistakes.push(Mistake { origin: None, text, is_denial: false });
        }
        contents.mistakes.extend(format::colliding_topics(&contents.wanted));
        contents
    }

    pub fn add_file(&mut self, File { path, is_unlisted }: &File, text: &str) {
        let source = Source { name: name_of(path).into(), directory: path.parent().unwrap_or(Path::new("")) };
        let documents = yaml::parse(text, &mut self.budget);
        for document in self.keep(documents, &source).unwrap_or_default() {
            let is_resource = document.get("apiVersion").or(document.get("kind")).is_some();
            let read = match (is_resource, is_unlisted) {
                (true, true) => {
                    let origin = source.at(document.line);
                    self.notes.push(format!(
                        "{origin}: this resource is ignored, since the kustomization does not list its file"
                    ));
                    Ok(())
                }
                (true, false) => strimzi::read(&document.without_empty_fields(), &source, self),
                (false, _) => document.check().and_then(|()| format::read(&document, &source, self)),
            };
            self.keep(read, &source);
            if self.budget.is_exhausted() {
                break;
            }
        }
    }

    /// Turns a problem into a mistake, so that reading can continue.
    pub fn keep<T>(&mut self, parsed: Parsed<T>, source: &Source<'_>) -> Option<T> {
        parsed.map_err(|Problem { line, text }| self.mistakes.push(Mistake::at(&source.at(line), text))).ok()
    }
}

fn name_of(path: &Path) -> String {
    if is_stdin(path) { "standard input".to_owned() } else { path.display().to_string() }
}

pub(super) fn read_text(path: &Path, bytes_left: &mut u64) -> io::Result<String> {
    let file: Box<dyn io::Read> =
        if is_stdin(path) { Box::new(io::stdin()) } else { Box::new(std::fs::File::open(path)?) };
    let mut bytes = Vec::new();
    file.take(*bytes_left).read_to_end(&mut bytes)?;
    *bytes_left -= bytes.len() as u64;
    if *bytes_left == 0 {
        return Err(io::Error::other(format!(
            "the files are too large: together they must be below {} MiB",
            BYTES_MAX >> 20
        )));
    }
    let text = ottla_protocol::text::decode(&bytes).map_err(io::Error::other)?;
    // Files that were joined with `cat` have a byte order mark at the start of each part.
    Ok(text.replace("\r\n", "\n").replace("\n\u{feff}", "\n"))
}
