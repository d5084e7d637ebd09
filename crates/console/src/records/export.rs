//! The records that a list selects, as a file: JSON lines with every byte, or a table for a spreadsheet. An export is whole, or it fails.
//!
//! A response is put together in memory, which may be that of a broker. So `records.js` asks for a file in parts, and joins them. The
//! parts go backwards, which fixes the end of the file at the first request.

use std::time::Duration;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use ottla_admin::csv::{self, text_cell};
use ottla_admin::filter::Path;
use ottla_admin::omissions;
use ottla_admin::record_json::JsonRecord;
use ottla_admin::schemas::Part;
use ottla_admin::times::time_text;
use ottla_admin::units::bytes_text;
use ottla_client_sdk::{ConsumerRecord, Topic};
use tokio::time::Instant;

use super::UNCOMMITTED;
use super::content::{Content, Contents};
use super::read::{Limits, memory_bytes};
use super::scan::{Direction, Ranges, Row};
use super::selection::{Match, Selection, cursor_after};
use super::standing::UncommittedState;
use super::view::{Shown, View, hex};
use crate::page::Failure;
use crate::visit::Visit;

const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// After this time, a response begins no further round of reading.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(5);
const ROUND_ROWS_MAX: usize = 10_000;

/// What one response has of a file.
struct Piece {
    /// In the order of the log.
    text: String,
    records_count: usize,
    /// The older offsets.
    left: Ranges,
}

pub(super) async fn download(visit: Visit) -> Result<Response, Failure> {
    let (is_csv, ending, kind) = match visit.query.text("format") {
        "csv" => (true, "csv", "text/csv; charset=utf-8"),
        "jsonl" => (false, "jsonl", "application/jsonl; charset=utf-8"),
        _ => return Err(Failure::bad_request("The export format must be jsonl or csv.")),
    };
    let topic = visit.admin().describe_topic(visit.query.required("topic")?).await?;
    let (piece, omissions) = omissions::collect(Box::pin(read(&visit, &topic, is_csv))).await;
    let Piece { text, records_count, left } = piece?;
    if !omissions.is_empty() {
        let text = format!(
            "Nothing was exported, because the file would be incomplete: {}.",
            omissions.texts().join("; ")
        );
        return Err(Failure::new(StatusCode::UNPROCESSABLE_ENTITY, "Export failed", text));
    }
    let content = if visit.query.get(UNCOMMITTED).is_some() { "uncommitted-records" } else { "records" };
    let name = format!("{}-{content}.{ending}", topic.name.as_str());
    let head = [
        (header::CONTENT_TYPE, kind.to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
    ];
    let for_script = [
        ("ottla-records", records_count.to_string()),
        ("ottla-cursor", cursor_after(&left, Direction::Backward)),
    ];
    Ok((head, for_script, text).into_response())
}

/// Reports whatever keeps the file from being whole as an omission.
async fn read(visit: &Visit, topic: &Topic, is_csv: bool) -> Result<Piece, Failure> {
    if visit.cluster_state().await.may_be_stale {
        omissions::report(
            "the brokers' metadata may be stale, so that the newest records may be on other brokers",
        );
    }
    let selection = &Selection::of(visit, topic).await?;
    let (mut ranges, is_in_parts) = (selection.ranges().await?, visit.query.get("parts").is_some());
    if is_in_parts {
        selection.resume(&mut ranges, Direction::Backward)?;
    }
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
    let bytes_max = RESPONSE_BYTES_MAX.min(super::budget::record_bytes_max(&visit.client));
    let (began, mut piece) =
        (Instant::now(), Piece { text: String::new(), records_count: 0, left: ranges.clone() });
    while !piece.left.is_empty() && piece.text.len() < bytes_max && began.elapsed() < RESPONSE_TIME_MAX {
        let limits = Limits { rows: ROUND_ROWS_MAX, kept_bytes: bytes_max - piece.text.len() };
        let reading = selection.reader.page(piece.left, Direction::Backward, limits, pick).await;
        if let Some(error) = reading.error {
            return Err(error.into());
        }
        piece.text.insert_str(0, &String::from_iter(reading.rows.iter().rev().map(line)));
        (piece.records_count, piece.left) = (piece.records_count + reading.rows.len(), reading.left);
    }
    if piece.left.is_empty() {
        if is_csv {
            piece.text.insert_str(0, &csv_head(selection.columns()));
        }
    } else if !is_in_parts {
        omissions::report(format!(
            "without JavaScript, an export is limited to about {} and {} seconds; narrow the selection, or use ottla consume",
            bytes_text(bytes_max as i64),
            RESPONSE_TIME_MAX.as_secs()
        ));
    } else if ranges.iter().all(|(index, all)| all.is_empty() || piece.left.get(index) == Some(all)) {
        omissions::report("the brokers returned no records in time");
    }
    selection.notes().report();
    Ok(piece)
}

/// What `ottla produce --json` reads. What is decoded stands beside its bytes.
pub(super) fn json_line(
    record: &ConsumerRecord,
    contents: &Contents,
    standing: Option<UncommittedState>,
) -> String {
    let Contents { key, value } = contents;
    let record = JsonRecord::from(record).with_transaction(standing.map(UncommittedState::word));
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
        row.standing.map_or("", UncommittedState::word).to_owned(),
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
        assert_eq!(payload_cell(Some(&f32::NEG_INFINITY.to_be_bytes()), View::Float), "\"'-inf\"");
    }

    #[test]
    fn cells_follow_the_view() {
        let minus_two = Some(&b"\xff\xfe"[..]);
        assert_eq!(
            [View::Integer, View::Auto].map(|view| payload_cell(minus_two, view)),
            ["-2", "\"ff fe\""]
        );
        assert_eq!([None, Some(&b""[..])].map(|bytes| payload_cell(bytes, View::Auto)), ["", "\"\""]);
    }
}
