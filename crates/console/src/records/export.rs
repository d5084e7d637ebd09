//! The records that a list selects, as a file: JSON lines with every byte, or a table for a spreadsheet.

use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use ottla_admin::record_json::JsonRecord;
use ottla_admin::schemas::Part;
use ottla_admin::times::time_text;
use ottla_admin::units::{bytes_text, count_text};
use ottla_client_sdk::ConsumerRecord;

use super::content::{Content, Contents};
use super::counted;
use super::read::{Limits, memory_bytes};
use super::scan::{Direction, Row};
use super::selection::{Selection, cursor_after, offsets_count};
use super::standing::Standing;
use super::view::{Shown, View, hex};
use crate::page::Failure;
use crate::visit::Visit;

/// A file is put together in memory, which may be that of a broker.
const LIMITS: Limits = Limits { rows: 10_000, kept_bytes: 16 << 20 };
/// Without the byte order mark, Excel does not read UTF-8.
const CSV_HEAD: &str = "\u{feff}partition,offset,time,timestamp_ms,key,value,headers,transaction\r\n";
/// Excel holds 32,767 units of UTF-16 in a cell. It puts the rest into another one, where it may begin like a formula.
const CELL_UNITS_MAX: usize = 32_000;
const FORMULA_SIGNS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

pub(super) async fn download(visit: Visit) -> Result<Response, Failure> {
    let (is_csv, ending, kind) = match visit.query.text("format") {
        "csv" => (true, "csv", "text/csv; charset=utf-8"),
        "jsonl" => (false, "jsonl", "application/jsonl; charset=utf-8"),
        _ => return Err(Failure::bad_request("The export format must be jsonl or csv.")),
    };
    let topic = visit.admin().describe_topic(visit.query.required("topic")?).await?;
    let selection = Selection::of(&visit, &topic)?;
    let (ranges, direction) = selection.ranges().await?;
    let line = |row: &Row<(ConsumerRecord, Contents)>| {
        if is_csv { csv_line(row) } else { json_line(row) + "\n" }
    };
    let pick = |record: &ConsumerRecord, contents: Contents| {
        selection.find(record, &contents)?;
        // Escapes make a line up to six times as large as its record.
        let row = Row::of(record, (record.detached(), contents));
        let bytes = line(&row).len().max(memory_bytes(record));
        Some((row.content, bytes))
    };
    let mut reading = selection.reader.page(ranges, direction, LIMITS, &selection.decoding, pick).await;
    if let Some(error) = reading.error {
        return Err(error.into());
    }
    // Whoever produces the file needs the order of the log.
    if direction == Direction::Backward {
        reading.rows.reverse();
    }
    let mut file = String::from(if is_csv { CSV_HEAD } else { "" });
    file.extend(reading.rows.iter().map(line));

    let mut summary = format!("Exported {}.", counted(reading.rows.len(), "record", "records"));
    if !reading.left.is_empty() {
        summary += &format!(
            " The file is incomplete: an export is limited to {} records, about {} and a few seconds. Up to {} more remain.",
            count_text(LIMITS.rows as i64),
            bytes_text(LIMITS.kept_bytes as i64),
            count_text(offsets_count(&reading.left))
        );
        if direction == Direction::Backward {
            summary += " The next part has older records: produce it before this one.";
        }
    }
    if selection.warning.is_some() {
        summary += " Some partitions were skipped.";
    }
    // A header holds only ASCII, and so not the reason.
    if selection.decoding.remark().is_some() {
        summary += " Some records could not be decoded. Open one to see the reason.";
    }
    let may_miss_matches = selection.is_search() && selection.decoding.remark().is_some();
    let is_complete = reading.left.is_empty() && selection.warning.is_none() && !may_miss_matches;
    let name =
        format!("{}-records{}.{ending}", topic.name.as_str(), if is_complete { "" } else { "-incomplete" });
    let head = [
        (header::CONTENT_TYPE, kind.to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
    ];
    // For `records.js`. A remark in the file would be taken for a record.
    let told = [("ottla-summary", summary), ("ottla-cursor", cursor_after(&reading.left, direction))];
    Ok((head, told, file).into_response())
}

/// What `ottla produce --json` reads. What is decoded stands beside its bytes.
pub(super) fn json_line(row: &Row<(ConsumerRecord, Contents)>) -> String {
    let (record, Contents { key, value }) = &row.content;
    let record = JsonRecord::from(record).with_transaction(row.standing.map(Standing::word));
    let record = record.beside_decoded(Part::Key, &key.decoded).beside_decoded(Part::Value, &value.decoded);
    serde_json::to_string(&record).expect("its keys are text")
}

fn csv_line(row: &Row<(ConsumerRecord, Contents)>) -> String {
    let (record, Contents { key, value }) = &row.content;
    let cell = |content: &Content| payload_cell(content.bytes(record), content.view());
    let header = |(name, value): (&[u8], Option<&[u8]>)| {
        let parts = [Some(name), value].into_iter().flatten().map(|part| plain(View::Auto.show(part).0));
        parts.collect::<Vec<_>>().join("=")
    };
    let headers = record.headers().map(header).collect::<Vec<_>>().join("\n");
    let cells = [
        row.partition.to_string(),
        row.offset.to_string(),
        time_text(row.timestamp_ms).filter(|_| row.timestamp_ms >= 0).unwrap_or_default(),
        row.timestamp_ms.to_string(),
        cell(key),
        cell(value),
        if headers.is_empty() { headers } else { text_cell(&headers) },
        row.standing.map_or("", Standing::word).to_owned(),
    ];
    cells.join(",") + "\r\n"
}

/// Nothing for null, which an empty text differs from by its quotes.
fn payload_cell(bytes: Option<&[u8]>, view: View) -> String {
    match bytes.map(|bytes| view.show(bytes).0) {
        None => String::new(),
        Some(Shown::Number(number)) if number.ends_with(|sign: char| sign.is_ascii_digit()) => number,
        Some(shown) => text_cell(&plain(shown)),
    }
}

fn plain(shown: Shown<'_>) -> String {
    match shown {
        Shown::Text(text) => text.into_owned(),
        Shown::Json(text) => text.to_owned(),
        Shown::Number(text) => text,
        Shown::Hex(bytes) => hex(bytes),
    }
}

/// Quoted as in RFC 4180. An apostrophe keeps a spreadsheet from running what begins like a formula.
///
/// Where lists are separated by semicolons or tabs, the quotes mean nothing, and a cell also begins after these and after a line break.
fn text_cell(text: &str) -> String {
    let is_formula = text.starts_with(['\t', '\r', '\n']) || text.trim_start().starts_with(FORMULA_SIGNS);
    let (mut cell, mut units) = (String::from(if is_formula { "\"'" } else { "\"" }), 0);
    let mut may_begin_cell = false;
    for sign in text.chars() {
        if may_begin_cell && FORMULA_SIGNS.contains(&sign) {
            cell.push('\'');
            units += 1;
        }
        may_begin_cell = matches!(sign, ';' | '\t' | '\r' | '\n')
            || (may_begin_cell && (sign == '"' || sign.is_whitespace()));
        units += sign.len_utf16();
        match sign {
            _ if units > CELL_UNITS_MAX => return cell + "… (cut)\"",
            '"' => cell.push_str("\"\""),
            '\t' | '\r' | '\n' => cell.push(sign),
            _ if sign.is_control() => cell.push(char::REPLACEMENT_CHARACTER),
            _ => cell.push(sign),
        }
    }
    cell + "\""
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_begins_like_a_formula_stays_text() {
        for text in ["=1+1", "+1", "-1+1", "@SUM(A1)", "\t1", "\r1", " =1", "＝1"] {
            assert_eq!(payload_cell(Some(text.as_bytes()), View::Auto), format!("\"'{text}\""));
        }
        assert_eq!(text_cell("a\",=1\n\0"), "\"a\"\",=1\n\u{fffd}\"");
        assert_eq!(payload_cell(Some(&f32::NEG_INFINITY.to_be_bytes()), View::Float), "\"'-inf\"");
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
    fn cells_follow_the_view_and_fit_a_spreadsheet() {
        let minus_two = Some(&b"\xff\xfe"[..]);
        assert_eq!(
            [View::Integer, View::Auto].map(|view| payload_cell(minus_two, view)),
            ["-2", "\"ff fe\""]
        );
        assert_eq!([None, Some(&b""[..])].map(|bytes| payload_cell(bytes, View::Auto)), ["", "\"\""]);
        let long = text_cell(&"😀".repeat(20_000));
        assert!(long.encode_utf16().count() < 32_767 && long.ends_with("(cut)\""));
    }
}
