//! `consume --decode`: turns keys and values that name a schema into JSON, and tells of those where that fails.

use std::borrow::Cow;

use clap::ValueEnum;
use ottla_admin::omissions;
use ottla_admin::record_json::bytes_text;
use ottla_admin::schemas::{Decoded, Decoder, Part};
use ottla_client_sdk::ConsumerRecord;

use super::{ConsumeArgs, Format};
use crate::output::{OutputWriter, remark};

/// Further failures are only counted.
const FAILURES_TOLD_MAX: u64 = 10;

/// [`Part`] on the command line.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum PartArg {
    Key,
    Value,
}

pub struct Decoding {
    pub is_wanted: bool,
    /// The parts to decode or, if decoding is not wanted, those for which a hint is still due.
    parts: Vec<Part>,
    failures: u64,
}

impl Decoding {
    pub fn new(args: &ConsumeArgs, format: &Format, out: &OutputWriter) -> Decoding {
        let has_file = args.schemas.schema_file.is_some();
        let mut parts = match args.decode_only {
            _ if !args.select.is_empty() => Vec::new(),
            None if has_file && !args.decode => vec![Part::Value],
            None => vec![Part::Key, Part::Value],
            Some(PartArg::Key) => vec![Part::Key],
            Some(PartArg::Value) => vec![Part::Value],
        };
        let is_wanted = args.decode || args.decode_only.is_some() || has_file;
        parts.retain(|part| (is_wanted || out.is_terminal()) && (out.is_json() || format.shows(*part)));
        Decoding { is_wanted, parts, failures: 0 }
    }

    pub async fn decode(&mut self, decoder: &Decoder, record: &ConsumerRecord, part: Part) -> Decoded {
        if !self.parts.contains(&part) {
            return Decoded::Plain;
        }
        if !self.is_wanted {
            if part.seems_encoded(record) {
                remark("ottla: these records appear to use a schema: use --decode to show them as JSON");
                self.parts.clear();
            }
            return Decoded::Plain;
        }
        let decoded = Box::pin(decoder.decode_part(record, part)).await;
        if let Some(problem) = decoded.problem() {
            self.failures += 1;
            if self.failures <= FAILURES_TOLD_MAX {
                let (topic, partition, offset) = (record.topic(), record.partition(), record.offset());
                remark(&format!(
                    "ottla: {topic}-{partition} offset {offset}: cannot decode the {}: {problem}",
                    part.name()
                ));
            }
        }
        decoded
    }

    pub fn end(self) {
        if self.failures > 0 {
            omissions::report(format!(
                "{} of the keys and values could not be decoded; their bytes were printed instead",
                self.failures
            ));
        }
    }
}

/// What a format prints for these bytes. What cannot be decoded is JSON as well, so that it neither breaks the line nor is lost on a terminal.
pub fn shown<'a>(bytes: Option<&'a [u8]>, decoded: &'a Decoded) -> Option<Cow<'a, [u8]>> {
    bytes.map(|bytes| match decoded.json() {
        Some(json) => json.as_bytes().into(),
        None if matches!(decoded, Decoded::Plain) => bytes.into(),
        None => bytes_text(bytes).into_bytes().into(),
    })
}
