//! The records that a list selects, as a file: JSON lines with every byte, or a table for a spreadsheet.

use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use ottla_admin::csv::{self, text_cell};
use ottla_admin::filter::Path;
use ottla_admin::record_json::JsonRecord;
use ottla_admin::schemas::Part;
use ottla_admin::times::time_text;
use ottla_admin::units::{bytes_text, count_text};
use ottla_client_sdk::ConsumerRecord;

use super::content::{Content, Contents};
use super::counted;
use super::read::{Limits, memory_bytes};
use super::scan::{Direction, Row};
use super::selection::{Match, Selection, cursor_after, offsets_count};
use super::standing::Standing;
use super::view::{Shown, View, hex};
use crate::page::Failure;
use crate::visit::Visit;

/// A file is put together in memory, which may be that of a broker.
const LIMITS: Limits = Limits { rows: 10_000, kept_bytes: 16 << 20 };
/// Proxies limit the size of response headers.
const SUMMARY_BYTES_MAX: usize = 1500;

pub(super) async fn download(visit: Visit) -> Result<Response, Failure> {
    let (is_csv, ending, kind) = match visit.query.text("format") {
        "csv" => (true, "csv", "text/csv; charset=utf-8"),
        "jsonl" => (false, "jsonl", "application/jsonl; charset=utf-8"),
        _ => return Err(Failure::bad_request("The export format must be jsonl or csv.")),
    };
    let topic = visit.admin().describe_topic(visit.query.required("topic")?).await?;
    let mut selection = Selection::of(&visit, &topic)?;
    let (ranges, direction) = selection.ranges().await?;
    let selection = &selection;
    let line = |row: &Row<(ConsumerRecord, Match)>| match &row.content {
        _ if is_csv => csv_line(row),
        (record, Match { contents, cells, .. }) if cells.is_empty() => {
            json_line(record, contents, row.standing) + "\n"
        }
        (_, Match { cells, .. }) => selection.json_line(cells) + "\n",
    };
    let pick = |record: ConsumerRecord| async move {
        let mut matched = selection.find(&record).await?;
        if is_csv && !matched.cells.is_empty() {
            selection.decoding.make_readable(&record, &mut matched.contents).await;
        }
        let decoded_bytes = matched.contents.value.json().map_or(0, str::len);
        // Escapes make a line up to six times as large as its record.
        let row = Row::of(&record, (record.detached(), matched));
        let bytes = line(&row).len().max(memory_bytes(&record)).max(decoded_bytes);
        Some((row.content, bytes))
    };
    let mut reading = selection.reader.page(ranges, direction, LIMITS, pick).await;
    if let Some(error) = reading.error {
        return Err(error.into());
    }
    // Whoever produces the file needs the order of the log.
    if direction == Direction::Backward {
        reading.rows.reverse();
    }
    let mut file = if is_csv { csv_head(selection.columns()) } else { String::new() };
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
    if !is_csv && !selection.columns().is_empty() {
        summary += " The file has only the selected columns.";
    }
    let (notes, disorder) = (selection.notes(), selection.disorder());
    for note in notes.texts.iter().chain(&disorder.clone().or_else(|| selection.time_caveat())) {
        summary += &format!(" Note: {}.", note.trim_end_matches('.'));
    }
    let may_miss_matches = notes.is_incomplete || disorder.is_some() && selection.times.to_ms.is_some();
    let is_complete = reading.left.is_empty() && selection.warning.is_none() && !may_miss_matches;
    let name =
        format!("{}-records{}.{ending}", topic.name.as_str(), if is_complete { "" } else { "-incomplete" });
    let head = [
        (header::CONTENT_TYPE, kind.to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
    ];
    // For `records.js`. A remark in the file would be taken for a record.
    let told =
        [("ottla-summary", header_text(&summary)), ("ottla-cursor", cursor_after(&reading.left, direction))];
    Ok((head, told, file).into_response())
}

/// Shortens a text for an HTTP header, and escapes everything except printable ASCII.
fn header_text(text: &str) -> String {
    let mut header = String::new();
    for sign in text.chars() {
        match sign {
            _ if header.len() >= SUMMARY_BYTES_MAX => return header + "...",
            ' '..='~' => header.push(sign),
            _ => header.extend(sign.escape_default()),
        }
    }
    header
}

/// What `ottla produce --json` reads. What is decoded stands beside its bytes.
pub(super) fn json_line(record: &ConsumerRecord, contents: &Contents, standing: Option<Standing>) -> String {
    let Contents { key, value } = contents;
    let record = JsonRecord::from(record).with_transaction(standing.map(Standing::word));
    let record = record.beside_decoded(Part::Key, &key.decoded).beside_decoded(Part::Value, &value.decoded);
    serde_json::to_string(&record).expect("its keys are text")
}

/// Selected columns take the place of the value. Without the byte order mark, Excel does not read UTF-8.
fn csv_head(columns: &[Path]) -> String {
    let labels: Vec<_> = columns.iter().map(|path| text_cell(path.label())).collect();
    let value = if labels.is_empty() { "value".to_owned() } else { labels.join(",") };
    format!("\u{feff}partition,offset,time,timestamp_ms,key,{value},headers,transaction\r\n")
}

fn csv_line(row: &Row<(ConsumerRecord, Match)>) -> String {
    let (record, Match { contents: Contents { key, value }, cells: fields, .. }) = &row.content;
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
        key.readable.as_deref().filter(|_| !fields.is_empty()).map_or_else(|| cell(key), text_cell),
        if fields.is_empty() {
            cell(value)
        } else {
            fields.iter().map(csv::cell).collect::<Vec<_>>().join(",")
        },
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
    fn notes_fit_into_a_header() {
        assert_eq!(header_text("\"é\"\r\n"), r#""\u{e9}"\r\n"#);
        assert!(header_text(&"é".repeat(10_000)).len() < 2 * SUMMARY_BYTES_MAX);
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
