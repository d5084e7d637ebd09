//! Captured output, fixtures, frames, and a wait for a condition.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use ottla_dump::file::{FileOptions, Recording, show};
use ottla_dump::frame::Direction;
use ottla_dump::printer::{Format, Printer};
use ottla_dump::session::RawFrame;
use ottla_protocol::wire::Message;
use serde_json::Value;

/// Output that is kept in memory.
#[derive(Clone, Default)]
pub struct CapturedOutput(Arc<Mutex<Vec<u8>>>, Arc<Mutex<Vec<String>>>);

impl Write for CapturedOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl CapturedOutput {
    pub fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }

    pub fn omissions(&self) -> Vec<String> {
        self.1.lock().unwrap().clone()
    }

    pub fn rows(&self) -> Vec<Value> {
        self.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

/// A printer, and its output.
pub fn printer(format: Format) -> (Printer, CapturedOutput) {
    let output = CapturedOutput::default();
    let omissions = output.1.clone();
    let printer = Printer::new(format, Box::new(output.clone()));
    (printer.with_omissions(move |text| omissions.lock().unwrap().push(text.to_owned())), output)
}

/// The rows of a file as JSON. The whole file must decode.
pub fn file_rows(path: &Path) -> Vec<Value> {
    let (mut printer, output) = printer(Format::Json);
    let is_whole = show(path, &FileOptions::default(), &mut printer).unwrap();
    assert!(is_whole, "{}: {}", path.display(), output.text());
    output.rows()
}

/// A fixture of another crate.
pub fn fixture(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// The frames of a recorded session.
pub fn recorded(name: &str) -> Vec<RawFrame> {
    let path = fixture(&format!("protocol/tests/fixtures/sessions/{name}.frames"));
    let mut recording = Recording::new(io::BufReader::new(std::fs::File::open(path).unwrap()));
    std::iter::from_fn(|| recording.next_frame().unwrap()).collect()
}

pub const SESSIONS: [(&str, usize); 5] =
    [("aiokafka", 166), ("java-client", 294), ("kafka-python", 102), ("kcat", 116), ("librdkafka", 576)];

/// A data directory of Kafka, extracted from an archive.
pub fn kafka_directory(archive: &str) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let archive = fixture(&format!("storage/tests/fixtures/{archive}.tar.gz"));
    let status = Command::new("tar").arg("xzf").arg(archive).arg("-C").arg(directory.path()).status();
    assert!(status.unwrap().success());
    directory
}

/// A frame of connection 1.
pub fn raw_frame(direction: Direction, bytes: impl Into<Bytes>) -> RawFrame {
    RawFrame { direction, connection: 1, time_us: None, bytes: bytes.into() }
}

/// A request: header version 2 where `flexible`, with client id `t`.
pub fn request(key: i16, version: i16, correlation_id: i32, flexible: bool, body: &[u8]) -> Bytes {
    let mut out = Vec::new();
    out.extend(key.to_be_bytes());
    out.extend(version.to_be_bytes());
    out.extend(correlation_id.to_be_bytes());
    out.extend([0, 1, b't']);
    out.extend(flexible.then_some(0));
    out.extend(body);
    Bytes::from(out)
}

/// The frames of a request and its response in a flexible version.
pub fn exchange<Q: Message>(asked: &Q, answer: &impl Message, version: i16) -> [(Direction, Vec<u8>); 2] {
    let asked = request(Q::KEY.unwrap(), version, 1, true, &asked.encode(version).unwrap());
    let answer = [&[0, 0, 0, 1, 0][..], &answer.encode(version).unwrap()].concat();
    [(Direction::Request, asked.to_vec()), (Direction::Response, answer)]
}
