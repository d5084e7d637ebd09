//! The directory of `--failback`: for each replaced topic, a file of JSON lines that `ottla produce --json` takes, and one file with
//! the committed offsets. A file appears whole and synced, and none is ever overwritten.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};

use ottla_admin::record_json::JsonRecord;
use ottla_copy::{Archive, Note, SavedRecord};
use ottla_sys::private_files::{self, Sharing};

/// With the id and the endings, a name stays below the 255 bytes that file systems allow.
const TOPIC_BYTES_MAX: usize = 200;
const FILES_MAX: usize = 1000;
/// The most files that a note names.
const NAMED_MAX: usize = 10;
const OFFSETS_STEM: &str = "committed-offsets";

pub struct Directory {
    path: PathBuf,
    /// The file that is being written, and the name that it gets, without its ending.
    partial: Option<(BufWriter<File>, String)>,
}

impl Directory {
    /// Creates it if it is missing, and fails unless a file can be written there.
    pub fn open(path: &Path) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        let missing_count = path.ancestors().take_while(|it| !it.exists()).count();
        private_files::create_dir_all(&path, Sharing::Never)?;
        path.ancestors().skip(1).take(missing_count).try_for_each(sync_directory)?;
        let directory = Self { path, partial: None };
        let probe = directory.partial_path(&std::process::id().to_string());
        create(&probe)?.sync_all()?;
        fs::remove_file(probe).map(|()| directory)
    }

    /// Its absolute path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Gives a synced partial file its name.
    fn publish(&self, stem: &str, ending: &str) -> io::Result<String> {
        let partial = self.partial_path(stem);
        for number in 1..=FILES_MAX {
            let path = self.path.join(if number == 1 {
                format!("{stem}.{ending}")
            } else {
                format!("{stem}.{number}.{ending}")
            });
            // An interrupted run may have saved the same records.
            if !path.try_exists()? || is_same(&path, &partial)? {
                fs::rename(&partial, &path)?;
                return sync_directory(&self.path).map(|()| path.display().to_string());
            }
        }
        Err(io::Error::other(format!("{} has {FILES_MAX} files named {stem}", self.path.display())))
    }

    fn partial_path(&self, stem: &str) -> PathBuf {
        self.path.join(format!(".{stem}.partial"))
    }
}

impl Archive for Directory {
    fn begin(&mut self, topic: &str, id: &str) -> io::Result<()> {
        // The cluster is not trusted to have checked the name.
        let safe =
            |text: &str| text.replace(|it: char| !it.is_ascii_alphanumeric() && !"._-".contains(it), "_");
        let topic = safe(topic);
        let stem = format!("{}.{}", &topic[..topic.len().min(TOPIC_BYTES_MAX)], safe(id));
        self.partial = Some((BufWriter::new(create(&self.partial_path(&stem))?), stem));
        Ok(())
    }

    fn add(&mut self, saved: &SavedRecord<'_>) -> io::Result<()> {
        let (file, _) = self.partial.as_mut().expect("a topic has begun");
        let &SavedRecord { topic, partition, offset, timestamp_ms, record } = saved;
        let headers = record.headers().map(|header| (header.key, header.value));
        let line =
            JsonRecord::new((topic, partition, offset), timestamp_ms, record.key, record.value, headers);
        serde_json::to_writer(&mut *file, &line)?;
        file.write_all(b"\n")
    }

    fn finish(&mut self) -> io::Result<String> {
        let (file, stem) = self.partial.take().expect("a topic has begun");
        file.into_inner()?.sync_all()?;
        self.publish(&stem, "jsonl")
    }

    fn save_offsets(&mut self, json: &[u8]) -> io::Result<String> {
        let mut file = create(&self.partial_path(OFFSETS_STEM))?;
        file.write_all(json)?;
        file.sync_all()?;
        self.publish(OFFSETS_STEM, "json")
    }
}

/// Names the saved records that the directory already has. An interrupted run may have replaced their topics without printing the files.
pub fn note_of_earlier_runs(directory: &Path) -> Option<Note> {
    // A directory that cannot be used is reported when it is opened.
    let paths = fs::read_dir(directory).ok()?.flatten().map(|entry| entry.path());
    let saved = paths.filter(|path| path.extension().is_some_and(|it| it == "jsonl"));
    let mut names = Vec::from_iter(saved.map(|path| path.display().to_string()));
    names.sort();
    let more = names.split_off(names.len().min(NAMED_MAX)).len();
    names.extend((more > 0).then(|| format!("and {more} more")));
    let problem = format!("earlier runs have saved records in {}", names.join(", "));
    let advice = "check whether they have to be written back with `ottla produce --json`";
    (!names.is_empty()).then(|| Note::new("saved records", problem, advice))
}

/// Only the owner may read it, since the topic's ACLs do not apply here.
fn create(path: &Path) -> io::Result<File> {
    private_files::open(File::options().write(true).create(true).truncate(true), path, Sharing::Never)
}

/// Windows cannot open a directory, and has a journal for names.
fn sync_directory(path: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(path)?.sync_all() } else { Ok(()) }
}

fn is_same(first: &Path, second: &Path) -> io::Result<bool> {
    let (mut first, mut second) = (BufReader::new(File::open(first)?), BufReader::new(File::open(second)?));
    loop {
        let (ours, theirs) = (first.fill_buf()?, second.fill_buf()?);
        let count = ours.len().min(theirs.len());
        if count == 0 || ours[..count] != theirs[..count] {
            return Ok(ours.is_empty() && theirs.is_empty());
        }
        first.consume(count);
        second.consume(count);
    }
}

#[cfg(test)]
mod tests {
    use ottla_admin::record_json;
    use ottla_protocol::records::{Batches, Builder, Compression, DecompressLimit};

    use super::*;

    fn save(directory: &Path, value: Option<&[u8]>) -> String {
        let mut builder = Builder::new(Compression::None);
        builder.append(7, Some(b"k"), value, &[]).unwrap();
        let bytes = builder.finish().unwrap();
        let batch = Batches::new(&bytes).next().unwrap().unwrap();
        let mut records = batch.records(DecompressLimit::STORED).unwrap();
        let record = records.next_record().unwrap().unwrap();
        let mut archive = Directory::open(directory).unwrap();
        archive.begin(&"t".repeat(249), "id").unwrap();
        archive.add(&SavedRecord { topic: "t", partition: 2, offset: 5, timestamp_ms: 7, record }).unwrap();
        archive.finish().unwrap()
    }

    #[test]
    fn a_repeated_run_neither_doubles_nor_overwrites_what_was_saved() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("new/saved");
        let first = save(&directory, Some(b"\xff\n"));
        assert_eq!(save(&directory, Some(b"\xff\n")), first);
        let second = save(&directory, None);
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 2);
        let [first, second] =
            [first, second].map(|path| record_json::parse(&fs::read(path).unwrap()).unwrap());
        assert_eq!(
            (first.partition, first.timestamp_ms, first.value),
            (Some(2), Some(7), Some(b"\xff\n".to_vec()))
        );
        assert_eq!((second.key, second.value), (Some(b"k".to_vec()), None));
    }
}
