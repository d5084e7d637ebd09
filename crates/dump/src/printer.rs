//! Writes all output, as text or JSON.

use std::io::{self, Write};

use crate::batch::Batch;
use crate::closing::Closing;
use crate::exchange::Exchange;
use crate::file::RecordRow;
use crate::frame::{Direction, Frame};
use crate::json;
use crate::style::{Colors, Style};
use crate::text::{Source, TextWriter};
use crate::tree::Node;

/// Output formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// For people: a request and its response in one line, and anything else field by field.
    Brief,
    /// For people: field by field, optionally with the bytes in hex.
    Text {
        /// Whether to show the bytes.
        hex: bool,
    },
    /// One JSON object per line.
    Json,
}

/// Writes frames, and the contents of files.
pub struct Printer {
    format: Format,
    colors: Colors,
    out: Box<dyn Write + Send>,
    progress: Box<dyn FnMut(u64) + Send>,
    omissions: Box<dyn FnMut(&str) + Send>,
}

impl Printer {
    /// Writes to `out`, which should be buffered.
    #[must_use]
    pub fn new(format: Format, out: Box<dyn Write + Send>) -> Self {
        Self {
            format,
            colors: Colors::default(),
            out,
            progress: Box::new(|_bytes| {}),
            omissions: Box::new(|_text| {}),
        }
    }

    /// Turns colours on or off.
    #[must_use]
    pub fn with_colors(self, on: bool) -> Self {
        Self { colors: Colors { on }, ..self }
    }

    /// Sets a callback that receives the number of bytes read since its last call.
    #[must_use]
    pub fn with_progress(self, progress: impl FnMut(u64) + Send + 'static) -> Self {
        Self { progress: Box::new(progress), ..self }
    }

    /// Sets a callback that is told what the output lacks, and why. It may be told the same several times.
    #[must_use]
    pub fn with_omissions(self, omissions: impl FnMut(&str) + Send + 'static) -> Self {
        Self { omissions: Box::new(omissions), ..self }
    }

    pub(crate) fn omission(&mut self, text: &str) {
        (self.omissions)(text);
    }

    pub(crate) fn is_brief(&self) -> bool {
        self.format == Format::Brief
    }

    pub(crate) fn progress(&mut self, bytes: usize) {
        (self.progress)(bytes as u64);
    }

    fn writer(&mut self) -> Option<TextWriter<'_>> {
        let hex = match self.format {
            Format::Json => return None,
            Format::Brief => false,
            Format::Text { hex } => hex,
        };
        Some(TextWriter { out: &mut self.out, hex, colors: self.colors })
    }

    pub(crate) fn exchange(&mut self, exchange: &Exchange) -> io::Result<()> {
        self.writer().map_or(Ok(()), |mut writer| writer.exchange(exchange))
    }

    pub(crate) fn closing(
        &mut self,
        connection: u64,
        client_id: Option<&str>,
        closing: &Closing,
        unanswered: usize,
    ) -> io::Result<()> {
        match self.writer() {
            Some(mut writer) => writer.closing(connection, client_id, closing, unanswered),
            None => json::closing(&mut self.out, connection, client_id, closing, unanswered),
        }
    }

    /// Writes a frame.
    ///
    /// # Errors
    /// Errors of the output.
    pub fn frame(&mut self, frame: &Frame) -> io::Result<()> {
        match self.writer() {
            Some(mut writer) => writer.frame(frame),
            None => json::frame(&mut self.out, frame),
        }
    }

    /// Writes a line for people.
    ///
    /// # Errors
    /// Errors of the output.
    pub fn title(&mut self, title: &str) -> io::Result<()> {
        match self.writer() {
            Some(writer) => writeln!(writer.out, "{}", writer.colors.style(Style::Title, title)),
            None => Ok(()),
        }
    }

    /// Writes that bytes of a connection cannot be decoded.
    pub(crate) fn unreadable(&mut self, connection: u64, direction: Direction, why: &str) -> io::Result<()> {
        let direction = direction.name();
        match self.writer() {
            Some(writer) => {
                let text = format!("c{connection} {direction}s cannot be decoded: {why}");
                writeln!(writer.out, "{}", writer.colors.style(Style::Bad, &text))
            }
            None => json::unreadable(&mut self.out, connection, direction, why),
        }
    }

    pub(crate) fn entry(&mut self, node: &Node, source: Source<'_>) -> io::Result<()> {
        match self.writer() {
            Some(mut writer) => writer.entry(node, source),
            None => json::entry(&mut self.out, node),
        }
    }

    pub(crate) fn batch(&mut self, batch: &Batch, source: Source<'_>) -> io::Result<()> {
        match self.writer() {
            Some(mut writer) => writer.batch(batch, source),
            None => Ok(()),
        }
    }

    pub(crate) fn record(&mut self, row: &RecordRow<'_>) -> io::Result<()> {
        match self.writer() {
            Some(mut writer) => writer.record(row),
            None => json::record(&mut self.out, row),
        }
    }

    /// Writes an error, and the bytes from there on.
    ///
    /// # Errors
    /// Errors of the output.
    pub fn failure(&mut self, at: usize, why: &str, rest: &[u8]) -> io::Result<()> {
        match self.writer() {
            Some(mut writer) => writer.failure(at, why, rest),
            None => json::failure(&mut self.out, at, why, rest),
        }
    }

    /// Flushes the buffer.
    ///
    /// # Errors
    /// Errors of the output.
    pub fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
