//! CSV cells that are safe to open in a spreadsheet, for `ottla consume --csv` and the console's export.

use crate::filter::Cell;
use crate::omissions;

/// Excel holds 32,767 units of UTF-16 in a cell. It puts the rest into another one, where it may begin like a formula.
const CELL_UNITS_MAX: usize = 32_000;
const CUT_ENDING: &str = "… (cut)\"";
const FORMULA_SIGNS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// Null is an empty cell, whereas an empty string has quotes.
pub fn cell(cell: &Cell) -> String {
    match cell {
        Cell::Null | Cell::Bool(_) => cell.text().to_owned(),
        Cell::Number(text) if text.ends_with(|last: char| last.is_ascii_digit()) => text.clone(),
        Cell::Time(text) if !text.starts_with(FORMULA_SIGNS) => text.clone(),
        Cell::Number(text) | Cell::Time(text) | Cell::Text(text) | Cell::Json(text) => text_cell(text),
    }
}

/// Quoted as in RFC 4180. An apostrophe keeps a spreadsheet from running what begins like a formula.
///
/// Where lists are separated by semicolons or tabs, the quotes mean nothing, and a cell also begins after these and after a line break.
///
/// A text that could overflow into a formula is truncated, which is an omission.
pub fn text_cell(text: &str) -> String {
    let is_blank = |sign: char| sign.is_whitespace() || sign.is_control();
    let is_formula =
        text.starts_with(['\t', '\r', '\n']) || text.trim_start_matches(is_blank).starts_with(FORMULA_SIGNS);
    let (mut cell, mut units) = (String::from(if is_formula { "\"'" } else { "\"" }), 0);
    let (mut may_begin_cell, mut fitting_bytes) = (false, 0);
    for sign in text.chars() {
        if may_begin_cell && FORMULA_SIGNS.contains(&sign) {
            cell.push('\'');
            units += 1;
        }
        may_begin_cell =
            matches!(sign, ';' | '\t' | '\r' | '\n') || (may_begin_cell && (sign == '"' || is_blank(sign)));
        units += sign.len_utf16();
        if units <= CELL_UNITS_MAX {
            fitting_bytes = cell.len();
        } else if FORMULA_SIGNS.contains(&sign) {
            omissions::report(
                "a cell was truncated, because a spreadsheet could run its end as a formula: use JSON instead of CSV",
            );
            cell.truncate(fitting_bytes);
            return cell + CUT_ENDING;
        }
        match sign {
            '"' => cell.push_str("\"\""),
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
        assert_eq!(text_cell("a\",=1\n\0"), "\"a\"\",=1\n\0\"");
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

    #[tokio::test]
    async fn a_long_cell_is_whole_unless_it_could_overflow_into_a_formula() {
        let text = format!("\0={}", "a".repeat(40_000));
        let (whole, omissions) = omissions::collect(async { text_cell(&text) }).await;
        assert_eq!((whole, omissions.is_empty()), (format!("\"'{text}\""), true));
        let (cut, omissions) = omissions::collect(async { text_cell(&("😀".repeat(20_000) + ",=1")) }).await;
        assert!(cut.encode_utf16().count() < 32_767 && cut.ends_with("😀… (cut)\"") && !omissions.is_empty());
    }
}
