//! Tables that fit the width of a terminal.

use serde_json::Value;

use super::{Column, OutputWriter, shown};

/// Names are cut down to this length before columns are left out.
const NAME_CHARS_MIN: usize = 16;
/// The blanks between two columns.
const GAP: usize = 2;

impl OutputWriter {
    /// The lines of a table of at most `width`. The first column has names, which are cut, and the last ones are left out, so that no
    /// number is shown in part.
    pub fn fitted(&self, columns: &[Column], rows: &[Value], width: usize) -> Vec<String> {
        let widths = self.table(columns, rows).column_max_content_widths();
        let (Some(name), Some((name_width, others))) = (columns.first(), widths.split_first()) else {
            return Vec::new();
        };
        let mut room = width.saturating_sub(usize::from(*name_width).min(NAME_CHARS_MIN));
        let mut count = 1;
        for other in others {
            let Some(rest) = room.checked_sub(usize::from(*other) + GAP) else { break };
            (room, count) = (rest, count + 1);
        }
        let name_width = (usize::from(*name_width).min(NAME_CHARS_MIN) + room).min(width);
        let mut rows = rows.to_vec();
        for row in &mut rows {
            row[name.key] = cut(&shown(&row[name.key]), name_width).into();
        }
        let table = self.table(&columns[..count], &rows);
        table.lines().map(|line| console::truncate_str(line.trim_end(), width, "").into_owned()).collect()
    }
}

/// At most `width` cells of a terminal, with `…` where something is missing.
pub fn cut(text: &str, width: usize) -> String {
    console::truncate_str(text, width, "…").into_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::options::{Color, OutputFormat};

    #[test]
    fn names_are_cut_before_columns_are_left_out() {
        let columns = [Column::new("name", "NAME"), Column::new("a", "A"), Column::new("b", "B")];
        let rows = [json!({"name": "abcdefghij\u{202e}klmnopqrs", "a": 123, "b": 456})];
        let row = |width| {
            OutputWriter::new(OutputFormat::Text, Color::Never).fitted(&columns, &rows, width).remove(1)
        };
        assert_eq!(row(30), "abcdefghij klmnopqrs  123  456");
        assert_eq!(row(26), "abcdefghij klmn…  123  456");
        assert_eq!(row(25), "abcdefghij klmnopqrs  123");
        assert_eq!(row(5), "abcd…");
    }
}
