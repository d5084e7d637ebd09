//! Sentences that fit a terminal: paragraphs, and tables whose last column is one.

use std::io::{self, Write};

use comfy_table::Table;
use serde::Serialize;
use serde_json::Value;

use super::{Column, OutputWriter, shortened, shown};

/// The width of output that does not go to a terminal, and the bounds of a terminal's.
const PIPE_WIDTH: usize = 100;
const WIDTH_MIN: usize = 60;
const WIDTH_MAX: usize = 140;
/// With less room beside its row, a sentence stands below it.
const BESIDE_WIDTH_MIN: usize = 50;
const BELOW_INDENT: &str = "    ";
/// Names in a row that is too wide are cut, but not to less than this.
const NAME_WIDTH_MIN: usize = 20;
/// The blanks after each column.
const GAP: usize = 2;

impl OutputWriter {
    fn width(&self) -> usize {
        let of_terminal = self.is_terminal.then(|| Table::new().width()).flatten().filter(|width| *width > 0);
        of_terminal.map_or(PIPE_WIDTH, |width| usize::from(width).clamp(WIDTH_MIN, WIDTH_MAX))
    }

    /// Like [`OutputWriter::line`], in as many lines as it takes. The first begins with `lead`, the others with blanks below it.
    ///
    /// # Errors
    /// When standard output cannot be written.
    pub fn paragraph(&mut self, lead: &str, text: &str) -> io::Result<()> {
        let indent = " ".repeat(lead.len());
        for (index, line) in wrapped(text, self.width() - lead.len()).iter().enumerate() {
            self.line(&format!("{}{line}", if index == 0 { lead } else { &indent }))?;
        }
        Ok(())
    }

    /// Like [`OutputWriter::rows`], with a sentence for each row that is wrapped beside or below it. JSON has only the rows.
    ///
    /// # Errors
    /// When standard output cannot be written.
    pub fn rows_with_sentences<T: Serialize>(
        &mut self,
        columns: &[Column],
        rows: &[T],
        (title, sentence): (&str, impl Fn(&T) -> String),
        empty: &str,
    ) -> io::Result<()> {
        if self.is_json() || rows.is_empty() {
            return self.rows(columns, rows, empty);
        }
        let values = rows.iter().map(serde_json::to_value).collect::<Result<Vec<Value>, _>>()?;
        let width = self.width();
        let table = self.narrow_table(columns, values, width);
        let used = table_width(&table);
        let is_beside = used + BESIDE_WIDTH_MIN <= width;
        let mut lines = table.lines();
        let header = lines.next().unwrap_or_default();
        writeln!(self.writer, "{}", format!("{header}{}", if is_beside { title } else { "" }).trim_end())?;
        let mut before = String::new();
        for (row, line) in rows.iter().zip(lines) {
            let text = shortened(sentence(row));
            if is_beside {
                write!(self.writer, "{line}")?;
                for (index, part) in wrapped(&text, width - used).iter().enumerate() {
                    self.line(&format!("{:1$}{part}", "", if index == 0 { 0 } else { used }))?;
                }
            } else {
                writeln!(self.writer, "{}", line.trim_end())?;
                self.paragraph(BELOW_INDENT, if text == before { "the same" } else { &text })?;
            }
            before = text;
        }
        Ok(())
    }

    /// Cuts the names in the widest columns until the table fits.
    fn narrow_table(&self, columns: &[Column], mut rows: Vec<Value>, width: usize) -> Table {
        let table = self.table(columns, &rows);
        let mut widths: Vec<usize> = table.column_max_content_widths().into_iter().map(usize::from).collect();
        for _ in width + GAP..table_width(&table) {
            let cuttable =
                widths.iter_mut().zip(columns).filter(|(own, it)| it.is_brief && **own > NAME_WIDTH_MIN);
            let Some(widest) = cuttable.map(|(own, _)| own).max() else { break };
            *widest -= 1;
        }
        for (column, width) in columns.iter().zip(widths).filter(|(column, _)| column.is_brief) {
            for value in rows.iter_mut().filter_map(|row| row.get_mut(column.key)) {
                *value = cut(&shortened(shown(value)), width).into();
            }
        }
        self.table(columns, &rows)
    }
}

/// With the blanks after the last column.
fn table_width(table: &Table) -> usize {
    table.column_max_content_widths().into_iter().map(|width| usize::from(width) + GAP).sum()
}

/// Keeps both ends, by which names differ.
fn cut(name: &str, width: usize) -> String {
    let signs: Vec<char> = name.chars().collect();
    if signs.len() <= width {
        return name.to_owned();
    }
    let (head, tail) = (width / 2, width - width / 2 - 1);
    signs[..head].iter().chain(&['…']).chain(&signs[signs.len() - tail..]).collect()
}

/// At least one line. Lines break at blanks, but not between backticks, so that commands can be copied.
fn wrapped(text: &str, width: usize) -> Vec<String> {
    let (mut ticks_left, mut is_quoted) = (text.matches('`').count(), false);
    let words = text.split(|sign| {
        if sign == '`' {
            ticks_left -= 1;
            is_quoted = !is_quoted && ticks_left > 0;
        }
        sign == ' ' && !is_quoted
    });
    let mut lines: Vec<String> = Vec::new();
    for word in words {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= width => {
                line.extend([" ", word])
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::options::{Color, OutputFormat};

    fn written(rows: &[Value]) -> String {
        let (reader, writer) = io::pipe().expect("a pipe");
        let out = OutputWriter::to(Box::new(writer), OutputFormat::Text, Color::Never);
        let columns = [Column::new("name", "NAME").brief(), Column::new("count", "COUNT")];
        let sentence = |row: &Value| row["why"].as_str().unwrap().to_owned();
        OutputWriter { is_terminal: false, ..out }
            .rows_with_sentences(&columns, rows, ("WHY", sentence), "")
            .unwrap();
        io::read_to_string(reader).unwrap()
    }

    #[test]
    fn a_command_stays_in_one_line() {
        assert_eq!(wrapped("run `ottla group list` or not", 10), ["run", "`ottla group list`", "or not"]);
        assert_eq!(wrapped("a ` b c", 3), ["a `", "b c"]);
        assert_eq!(wrapped("", 10), [""]);
    }

    #[test]
    fn a_sentence_stands_beside_its_row_if_there_is_room() {
        let why = format!("{} next\u{1b}\nline", "x".repeat(85));
        let text = written(&[json!({"name": "a", "count": 5, "why": why})]);
        assert_eq!(
            text,
            format!("NAME  COUNT  WHY\na         5  {}\n             next  line\n", "x".repeat(85))
        );
    }

    #[test]
    fn no_row_is_wider_than_the_terminal() {
        let row =
            json!({"name": format!("{}end", "ä".repeat(200)), "count": 5, "why": "word ".repeat(30) + "."});
        let text = written(&[row.clone(), row]);
        assert_eq!(text.lines().map(|line| line.chars().count()).max(), Some(PIPE_WIDTH), "{text}");
        assert!(text.contains("…") && text.ends_with("end      5\n    the same\n"), "{text}");
    }
}
