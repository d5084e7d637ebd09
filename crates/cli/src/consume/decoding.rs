//! `consume --decode`: turns keys and values that name a schema into JSON, and tells of those where that fails.

use std::borrow::Cow;

use anyhow::Result;
use clap::ValueEnum;
use ottla_admin::record_json::bytes_text;
use ottla_admin::schemas::{Decoded, Decoder, Part};
use ottla_client_sdk::ConsumerRecord;

use super::{ConsumeArgs, Format};
use crate::output::remark;
use crate::session::Session;

/// Further failures are only counted.
const FAILURES_TOLD_MAX: u64 = 10;

/// [`Part`] on the command line.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum PartArg {
    Key,
    Value,
}

pub struct Decoding {
    decoder: Option<Decoder>,
    /// Those that are decoded. Without a decoder, those for which a hint is still due.
    parts: Vec<Part>,
    failures: u64,
}

impl Decoding {
    /// # Errors
    /// Decoding is wanted, and there is no registry to ask.
    pub async fn start(args: &ConsumeArgs, format: &Format, session: &Session) -> Result<Decoding> {
        let mut parts = match args.decode_only {
            None => vec![Part::Key, Part::Value],
            Some(PartArg::Key) => vec![Part::Key],
            Some(PartArg::Value) => vec![Part::Value],
        };
        let is_wanted = args.decode || args.decode_only.is_some();
        parts.retain(|part| {
            (is_wanted || session.out.is_terminal()) && (session.out.is_json() || format.shows(*part))
        });
        let mut decoder = None;
        if is_wanted {
            let registry = session.registry()?;
            registry.reach().await?;
            decoder = Some(Decoder::new(registry));
        }
        Ok(Decoding { decoder, parts, failures: 0 })
    }

    pub async fn decode(&mut self, record: &ConsumerRecord, part: Part) -> Decoded {
        if !self.parts.contains(&part) {
            return Decoded::Plain;
        }
        let Some(decoder) = &self.decoder else {
            if part.seems_encoded(record) {
                remark("ottla: these records appear to use a schema: use --decode to show them as JSON");
                self.parts.clear();
            }
            return Decoded::Plain;
        };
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

    /// Says how many have failed; returns true if any.
    pub fn end(self) -> bool {
        if self.failures > 0 {
            remark(&format!(
                "ottla: {} of the keys and values could not be decoded; their bytes were printed instead",
                self.failures
            ));
        }
        self.failures > 0
    }
}

/// What a format prints for these bytes. What cannot be decoded is JSON as well, so that it neither breaks the line nor is lost on a terminal.
pub fn shown<'a>(bytes: Option<&'a [u8]>, decoded: &'a Decoded) -> Option<Cow<'a, [u8]>> {
    bytes.map(|bytes| match decoded {
        Decoded::Plain => bytes.into(),
        Decoded::Json { json, .. } => json.as_bytes().into(),
        Decoded::Unknown { .. } | Decoded::Unfit { .. } => bytes_text(bytes).into_bytes().into(),
    })
}
