//! Output for people and programs: tables, JSON lines, colours. Owns standard output; knows nothing about clusters.

mod fit;
mod prose;

use std::io::{self, BufWriter, ErrorKind, IsTerminal, Write};

use comfy_table::{Attribute, Cell, CellAlignment, Color as Shade, ContentArrangement, Table, presets};
use ottla_admin::times::time_text;
use ottla_admin::units::duration_text;
use ottla_protocol::text::{escaped, is_unprintable, printable};
use serde::Serialize;
use serde_json::Value;

pub use self::fit::cut;
use crate::options::{Color, OutputFormat};
use crate::platform;

/// Size of the output buffer.
const BUFFER_BYTES: usize = 256 << 10;

/// Length of a UUID as text, and how many of its characters are shown. These are enough to tell members apart.
const UUID_CHARS: usize = 36;
const UUID_CHARS_SHOWN: usize = 8;

/// How a value is highlighted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Highlight {
    /// Not highlighted.
    Plain,
    /// Healthy.
    Good,
    /// Needs attention.
    Doubtful,
    /// Broken.
    Bad,
}

/// A column of a table, which shows one field of the rows.
#[derive(Clone, Copy)]
pub struct Column {
    key: &'static str,
    title: &'static str,
    highlight: fn(&Value) -> Highlight,
    /// The values are in milliseconds since 1970, and shown to people as times.
    is_time: bool,
    /// The values are milliseconds, and shown to people with a unit that fits.
    is_duration: bool,
    /// The values are member ids, which are long.
    is_brief: bool,
    written: fn(&Value, &str) -> Option<String>,
}

impl Column {
    /// A column with this title, which shows the field `key`.
    pub const fn new(key: &'static str, title: &'static str) -> Column {
        Column {
            key,
            title,
            highlight: |_value| Highlight::Plain,
            is_time: false,
            is_duration: false,
            is_brief: false,
            written: |_row, _key| None,
        }
    }

    /// Shows milliseconds since 1970 as a time.
    pub const fn time(mut self) -> Column {
        self.is_time = true;
        self
    }

    /// Shows milliseconds with a unit that fits.
    pub const fn duration(mut self) -> Column {
        self.is_duration = true;
        self
    }

    /// Shortens the UUIDs at the end of member ids, and lets a table with sentences cut the values.
    pub const fn brief(mut self) -> Column {
        self.is_brief = true;
        self
    }

    /// Makes the text for people from the row and the column's key. With `None` the value is shown as it is.
    pub const fn written(mut self, written: fn(&Value, &str) -> Option<String>) -> Column {
        self.written = written;
        self
    }

    /// Highlights values.
    pub const fn highlight(mut self, highlight: fn(&Value) -> Highlight) -> Column {
        self.highlight = highlight;
        self
    }
}

/// A row of JSON, with what kind it is.
#[derive(Serialize)]
pub struct OfKind<T> {
    pub kind: &'static str,
    #[serde(flatten)]
    pub row: T,
}

impl Color {
    /// Whether output to this stream is coloured.
    pub fn is_wanted(self, stream: &impl IsTerminal) -> bool {
        match self {
            Color::Always => true,
            Color::Never => false,
            Color::Auto => stream.is_terminal() && std::env::var_os("NO_COLOR").is_none(),
        }
    }
}

/// Standard output in the selected format.
pub struct OutputWriter {
    format: OutputFormat,
    color: bool,
    is_terminal: bool,
    writer: BufWriter<Box<dyn Write + Send>>,
    /// Whether output is dropped, because nobody reads it.
    is_closed: bool,
}

impl OutputWriter {
    /// Standard output.
    pub fn new(format: OutputFormat, color: Color) -> OutputWriter {
        OutputWriter::to(Box::new(io::stdout()), format, color)
    }

    fn to(writer: Box<dyn Write + Send>, format: OutputFormat, color: Color) -> OutputWriter {
        let writer = BufWriter::with_capacity(BUFFER_BYTES, writer);
        let (color, is_terminal) = (color.is_wanted(&io::stdout()), io::stdout().is_terminal());
        OutputWriter { format, color, is_terminal, writer, is_closed: false }
    }

    /// Whether the format is JSON.
    pub fn is_json(&self) -> bool {
        self.format == OutputFormat::Json
    }

    pub fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    /// Writes one JSON object per row, or a table of the columns. If there are no rows, `empty` replaces the table.
    ///
    /// # Errors
    /// When standard output cannot be written.
    pub fn rows<T: Serialize>(&mut self, columns: &[Column], rows: &[T], empty: &str) -> io::Result<()> {
        if self.is_json() {
            for row in rows {
                self.json(row)?;
            }
            return Ok(());
        }
        if rows.is_empty() {
            return empty.split('\n').try_for_each(|line| self.line(line));
        }
        let values = rows.iter().map(serde_json::to_value).collect::<Result<Vec<Value>, _>>()?;
        let table = self.table(columns, &values);
        for line in table.lines() {
            writeln!(self.writer, "{}", line.trim_end())?;
        }
        Ok(())
    }

    fn table(&self, columns: &[Column], rows: &[Value]) -> Table {
        let mut table = Table::new();
        table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
        if self.color {
            table.enforce_styling();
            // Otherwise the blanks that fill the last column come before the end of its colour, and cannot be trimmed.
            table.style_text_only();
        } else {
            table.force_no_tty();
        }
        table.set_header(columns.iter().map(|column| Cell::new(column.title).add_attribute(Attribute::Bold)));
        for row in rows {
            table.add_row(columns.iter().map(|column| {
                let value = row.get(column.key).unwrap_or(&Value::Null);
                let time = value.as_i64().filter(|_| column.is_time).and_then(time_text);
                let duration = value.as_u64().filter(|_| column.is_duration).map(duration_text);
                let written = (column.written)(row, column.key).map(|text| printable(&text).into_owned());
                let text = written.or(time).or(duration).unwrap_or_else(|| shown(value));
                let cell = Cell::new(if column.is_brief { shortened(text) } else { text });
                match (column.highlight)(value) {
                    Highlight::Plain => cell,
                    Highlight::Good => cell.fg(Shade::Green),
                    Highlight::Doubtful => cell.fg(Shade::Yellow),
                    Highlight::Bad => cell.fg(Shade::Red),
                }
            }));
        }
        for (index, column) in columns.iter().enumerate() {
            let mut values = rows.iter().map(|row| row.get(column.key).unwrap_or(&Value::Null));
            let is_number =
                values.clone().any(Value::is_number) && values.all(|v| v.is_number() || v.is_null());
            let Some(made) = table.column_mut(index) else { continue };
            made.set_padding((0, 2));
            if is_number {
                made.set_cell_alignment(CellAlignment::Right);
            }
        }
        table
    }

    /// Reports what was done: as a sentence, or as a JSON object.
    ///
    /// # Errors
    /// When standard output cannot be written.
    pub fn done<T: Serialize>(&mut self, row: &T, sentence: &str) -> io::Result<()> {
        if self.is_json() { self.json(row) } else { self.line(sentence) }
    }

    /// Writes a JSON object.
    ///
    /// # Errors
    /// When standard output cannot be written.
    pub fn json<T: Serialize>(&mut self, row: &T) -> io::Result<()> {
        self.writer.write_all(escaped(&serde_json::to_string(row)?).as_bytes())?;
        self.writer.write_all(b"\n")
    }

    /// Writes a line for people. Does nothing if the format is JSON.
    ///
    /// # Errors
    /// When standard output cannot be written.
    pub fn line(&mut self, text: &str) -> io::Result<()> {
        if self.is_json() {
            return Ok(());
        }
        writeln!(self.writer, "{}", printable(text))
    }

    /// Writes bytes unchanged.
    ///
    /// # Errors
    /// When standard output cannot be written.
    pub fn raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.writer.write_all(bytes)
    }

    /// Writes a part of a record: unchanged, unless a terminal would act on it.
    ///
    /// # Errors
    /// When standard output cannot be written.
    pub fn data(&mut self, bytes: &[u8]) -> io::Result<()> {
        if !self.is_terminal {
            return self.raw(bytes);
        }
        let is_harmful = |sign| is_unprintable(sign) && sign != '\n' && sign != '\t';
        self.raw(String::from_utf8_lossy(bytes).replace(is_harmful, " ").as_bytes())
    }

    /// Writes buffered output.
    ///
    /// # Errors
    /// When standard output cannot be written.
    pub fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }

    /// Checks whether the output still has a reader: a program that writes nothing would get no error.
    ///
    /// # Errors
    /// A broken pipe.
    pub fn check_reader(&self) -> io::Result<()> {
        match platform::is_stdout_closed() {
            true => Err(ErrorKind::BrokenPipe.into()),
            false => Ok(()),
        }
    }

    /// Handles the result of writing, for work that continues without output. After an error, all buffered and later
    /// output is dropped.
    pub fn close_on_error(&mut self, written: io::Result<()>) {
        let Err(error) = written else { return };
        // A reader that has seen enough closes the pipe (`| head`). Other errors are reported.
        if error.kind() != ErrorKind::BrokenPipe {
            remark(&format!("ottla: standard output: {error}; continuing without it"));
        }
        self.writer = BufWriter::new(Box::new(io::sink()));
        self.is_closed = true;
    }

    /// Whether [`OutputWriter::close_on_error`] has given up standard output.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }
}

/// Prints a message to standard error, as one line: errors contain text from brokers and their clients.
pub fn remark(text: &str) {
    // If standard error is closed, nobody needs the message.
    drop(writeln!(io::stderr(), "{}", printable(text)));
}

fn shown(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) if text.is_empty() => "-".to_owned(),
        Value::String(text) => printable(text).into_owned(),
        Value::Bool(true) => "yes".to_owned(),
        Value::Bool(false) => "no".to_owned(),
        Value::Array(parts) if parts.is_empty() => "-".to_owned(),
        Value::Array(parts) => parts.iter().map(shown).collect::<Vec<_>>().join(","),
        Value::Number(_) | Value::Object(_) => escaped(&value.to_string()).into_owned(),
    }
}

fn shortened(mut text: String) -> String {
    while let Some(at) = text.as_bytes().windows(UUID_CHARS).position(is_uuid) {
        text.replace_range(at + UUID_CHARS_SHOWN..at + UUID_CHARS, "");
    }
    text
}

fn is_uuid(text: &[u8]) -> bool {
    text.iter().enumerate().all(|(at, byte)| match at {
        8 | 13 | 18 | 23 => *byte == b'-',
        _ => byte.is_ascii_hexdigit(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_table_has_no_lines_and_aligns_numbers() {
        let columns = [Column::new("name", "NAME"), Column::new("count", "COUNT"), Column::new("ids", "IDS")];
        let rows = [
            json!({"name": "a", "count": 5, "ids": [1, 2]}),
            json!({"name": null, "count": 10_000, "ids": []}),
        ];
        let out = OutputWriter::new(OutputFormat::Text, Color::Never);
        let text: Vec<String> =
            out.table(&columns, &rows).lines().map(|line| line.trim_end().to_owned()).collect();
        assert_eq!(text, ["NAME  COUNT  IDS", "a         5  1,2", "-     10000  -"]);
    }

    #[test]
    fn work_goes_on_when_nobody_reads_any_more() {
        let (reader, writer) = io::pipe().expect("a pipe");
        drop(reader);
        let mut out = OutputWriter::to(Box::new(writer), OutputFormat::Text, Color::Never);
        for is_closed in [false, true] {
            assert_eq!(out.is_closed(), is_closed);
            out.line("where a record went").expect("it is only gathered");
            let written = out.flush();
            assert_eq!(written.is_ok(), is_closed);
            out.close_on_error(written);
        }
    }

    #[test]
    fn colours_come_only_when_they_are_wanted() {
        let columns = [Column::new("state", "STATE").highlight(|_value| Highlight::Bad)];
        let rows = [json!({"state": "gone"})];
        let red = OutputWriter::new(OutputFormat::Text, Color::Always).table(&columns, &rows).to_string();
        let plain = OutputWriter::new(OutputFormat::Text, Color::Never).table(&columns, &rows).to_string();
        assert!(red.contains('\u{1b}') && !plain.contains('\u{1b}'));
    }

    #[test]
    fn a_coloured_title_does_not_fill_its_column() {
        let rows = [json!({"why": "x".repeat(100)})];
        let table =
            OutputWriter::new(OutputFormat::Text, Color::Always).table(&[Column::new("why", "WHY")], &rows);
        let title = table.lines().next().expect("a title");
        assert!(title.contains('\u{1b}') && !title.trim_end().contains(' '), "{title:?}");
    }

    #[test]
    fn members_are_told_apart_by_the_beginnings_of_their_ids() {
        let columns = [Column::new("text", "TEXT").brief(), Column::new("text", "WHOLE")];
        let id = "58545b7b-c35f-4b3c-98db-1e7764d3eaa8";
        let rows = [json!({"text": format!("ä-{id} follows b-{id}")})];
        let table = OutputWriter::new(OutputFormat::Text, Color::Never).table(&columns, &rows);
        let line = table.lines().nth(1).expect("a row");
        assert_eq!(line.trim_end(), format!("ä-58545b7b follows b-58545b7b  ä-{id} follows b-{id}"));
    }

    #[test]
    fn control_characters_of_others_do_not_reach_the_terminal() {
        let name = "a\u{1b}[2J\n\u{7f}\u{9b}\u{202e}b";
        let written = |format, is_terminal, write: &dyn Fn(&mut OutputWriter) -> io::Result<()>| {
            let (reader, writer) = io::pipe().expect("a pipe");
            write(&mut OutputWriter {
                is_terminal,
                ..OutputWriter::to(Box::new(writer), format, Color::Never)
            })
            .unwrap();
            io::read_to_string(reader).unwrap()
        };
        let table = |out: &mut OutputWriter| out.rows(&[Column::new("id", "ID")], &[json!({"id": name})], "");
        assert_eq!(written(OutputFormat::Text, false, &table), "ID\na [2J    b\n");
        assert_eq!(written(OutputFormat::Text, false, &|out| out.line(name)), "a [2J    b\n");
        assert_eq!(
            written(OutputFormat::Json, false, &table),
            "{\"id\":\"a\\u001b[2J\\n\\u007f\\u009b\\u202eb\"}\n"
        );
        assert_eq!(written(OutputFormat::Text, true, &|out| out.data(name.as_bytes())), "a [2J\n   b");
        assert_eq!(written(OutputFormat::Text, false, &|out| out.data(name.as_bytes())), name);
    }
}
