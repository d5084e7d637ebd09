//! The input of `produce --json`: one record per line, or indented over several lines as rpk prints it.

use anyhow::{Result, ensure};
use ottla_admin::record_json::{self, ParsedRecord};

use super::ProduceArgs;
use super::input::RECORD_BYTES_MAX;
use super::lines::Lines;

/// Reads the records of one input.
#[derive(Default)]
pub struct JsonReader {
    /// The lines of an indented record so far.
    unfinished: Vec<u8>,
}

impl JsonReader {
    /// Parses the current line. Returns `None` if its record continues on the next one.
    ///
    /// # Errors
    /// The record is invalid or too large.
    pub fn read(&mut self, args: &ProduceArgs, lines: &Lines) -> Result<Option<ParsedRecord>> {
        let mut text = lines.line();
        if !self.unfinished.is_empty() || text.trim_ascii_end() == b"{" {
            self.unfinished.extend(text.iter().chain(b"\n"));
            ensure!(self.unfinished.len() as u64 <= RECORD_BYTES_MAX, "the JSON record is too large");
            if !text.starts_with(b"}") {
                return Ok(None);
            }
            text = &self.unfinished;
        }
        let (record, has_value) =
            record_json::parse_with(text, &args.encoding.parts()).map_err(anyhow::Error::msg)?;
        self.unfinished.clear();
        ensure!(
            has_value || args.tombstones,
            "the record has no \"value\": to send a tombstone, which deletes its key, write \"value\": null or use --tombstones"
        );
        Ok(Some(record))
    }

    /// # Errors
    /// The input has ended inside a record.
    pub fn end(self, lines: &Lines) -> Result<()> {
        ensure!(
            self.unfinished.is_empty(),
            "{}: the last JSON record has no closing brace on a line of its own",
            lines.name()
        );
        Ok(())
    }
}
