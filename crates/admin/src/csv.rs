//! CSV cells that are safe to open in a spreadsheet, for `ottla consume --csv` and the console's export.

use crate::filter::Cell;

/// Excel holds 32,767 units of UTF-16 in a cell. It puts the rest into another one, where it may begin like a formula.
const CELL_UNITS_MAX: usize = 32_000;
const CUT_ENDING: &str = "… (cut)\"";
const FORMULA_SIGNS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// Null is an empty cell, whereas an empty string has quotes.
pub fn cell(cell: &Cell) -> String {
    cell_with(cell, text_cell)
}

/// Like [`cell`], but text is never truncated, and keeps its control characters.
pub fn whole_cell(cell: &Cell) -> String {
    cell_with(cell, |text| quoted(text, true))
}

fn cell_with(cell: &Cell, text_cell: fn(&str) -> String) -> String {
    match cell {
        Cell::Null | Cell::Bool(_) => cell.text().to_owned(),
        Cell::Number(text) if text.ends_with(|last: char| last.is_ascii_digit()) => text.clone(),
        Cell::Time(text) if !text.starts_with(FORMULA_SIGNS) => text.clone(),
        Cell::Number(text) | Cell::Time(text) | Cell::Text(text) | Cell::Json(text) => text_cell(text),
    }
}

/// Whether [`cell`] loses content, by truncating it or by replacing control characters.
pub fn is_altered(cell: &Cell) -> bool {
    let text = cell.text();
    // Apostrophes can at most double the length.
    text.len() > CELL_UNITS_MAX / 2 && text_cell(text).ends_with(CUT_ENDING)
        || text.contains(|sign: char| sign.is_control() && !matches!(sign, '\t' | '\r' | '\n'))
}

/// Quoted as in RFC 4180. An apostrophe keeps a spreadsheet from running what begins like a formula.
///
/// Where lists are separated by semicolons or tabs, the quotes mean nothing, and a cell also begins after these and after a line break.
pub fn text_cell(text: &str) -> String {
    quoted(text, false)
}

fn quoted(text: &str, is_whole: bool) -> String {
    let is_blank = |sign: char| sign.is_whitespace() || sign.is_control();
    let is_formula =
        text.starts_with(['\t', '\r', '\n']) || text.trim_start_matches(is_blank).starts_with(FORMULA_SIGNS);
    let (mut cell, mut units) = (String::from(if is_formula { "\"'" } else { "\"" }), 0);
    let mut may_begin_cell = false;
    for sign in text.chars() {
        if may_begin_cell && FORMULA_SIGNS.contains(&sign) {
            cell.push('\'');
            units += 1;
        }
        may_begin_cell =
            matches!(sign, ';' | '\t' | '\r' | '\n') || (may_begin_cell && (sign == '"' || is_blank(sign)));
        units += sign.len_utf16();
        match sign {
            _ if !is_whole && units > CELL_UNITS_MAX => return cell + CUT_ENDING,
            '"' => cell.push_str("\"\""),
            '\t' | '\r' | '\n' => cell.push(sign),
            _ if !is_whole && sign.is_control() => cell.push(char::REPLACEMENT_CHARACTER),
            _ => cell.push(sign),
        }
    }
    cell + "\""
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formulas_stay_text() {
        for text in ["=1+1", "+1", "-1", "@SUM(A1)", "\t1", "\r1", " =1", "＝1"] {
            assert_eq!(cell(&Cell::Text(text.into())), format!("\"'{text}\""));
        }
        assert_eq!(text_cell("a\",=1\n\0"), "\"a\"\",=1\n\u{fffd}\"");
        assert_eq!(cell(&Cell::Json(r#"["a;=1"]"#.into())), r#""[""a;'=1""]""#);
    }

    #[test]
    fn no_other_separator_uncovers_a_formula() {
        for (text, cell) in [
            ("a;=1+1;", "a;'=1+1;"),
            ("x\n=1+1", "x\n'=1+1"),
            ("\t@a\r -1", "'\t'@a\r '-1"),
            ("a;\"+1", "a;\"\"'+1"),
            ("a;b=-1", "a;b=-1"),
        ] {
            assert_eq!(text_cell(text), format!("\"{cell}\""));
        }
    }

    #[test]
    fn numbers_and_nulls_have_no_quotes() {
        let cells = [
            Cell::Null,
            Cell::Text(String::new()),
            Cell::Number("-1.50".into()),
            Cell::Number("-inf".into()),
        ];
        assert_eq!(cells.each_ref().map(cell), ["", "\"\"", "-1.50", "\"'-inf\""]);
    }

    #[test]
    fn a_whole_cell_loses_nothing() {
        let text = format!("\0={}", "a".repeat(40_000));
        assert_eq!(whole_cell(&Cell::Text(text.clone())), format!("\"'{text}\""));
    }

    #[test]
    fn lost_content_is_detected() {
        let long = text_cell(&"😀".repeat(20_000));
        assert!(long.encode_utf16().count() < 32_767 && long.ends_with("(cut)\""));
        let texts = ["a".repeat(32_000), "a".repeat(32_001), ";=".repeat(12_000), "=\n".into(), "\0".into()];
        assert_eq!(texts.map(|text| is_altered(&Cell::Text(text))), [false, true, true, false, true]);
    }
}
