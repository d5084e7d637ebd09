//! The input of `produce --json`: one record per line, or indented over several lines as rpk prints it.

use std::ops::Range;

use anyhow::{Result, ensure};
use ottla_admin::record_json::{self, ParsedRecord};

use super::ProduceArgs;
use super::input::RECORD_BYTES_MAX;
use super::lines::Lines;
use crate::output::remark;

/// As seconds, these timestamps are in the years 1973 to 2286. As milliseconds, they are all in early 1970.
pub const LIKELY_SECONDS: Range<i64> = 100_000_000..10_000_000_000;

/// Reads the records of one input, and prints each kind of warning once.
#[derive(Default)]
pub struct JsonReader {
    /// The lines of an indented record so far.
    unfinished: Vec<u8>,
    warnings: Vec<&'static str>,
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
        if !has_value && !args.tombstones {
            self.warn(lines, "the record has no \"value\" and is sent as a tombstone; write \"value\": null if that is intended");
        }
        if args.timestamp.is_none() && record.timestamp_ms.is_some_and(|ms| LIKELY_SECONDS.contains(&ms)) {
            self.warn(lines, "the timestamp looks like seconds but is read as milliseconds, so the record is dated 1970 and retention may delete it immediately");
        }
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

    fn warn(&mut self, lines: &Lines, text: &'static str) {
        if !self.warnings.contains(&text) {
            self.warnings.push(text);
            remark(&format!(
                "warning: {}, line {}: {text} (reported only once)",
                lines.name(),
                lines.number()
            ));
        }
    }
}
