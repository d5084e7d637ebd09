//! Rows that differ from their records. `Table::rows` covers the rows that match.

use super::*;

fn verdict(written: Record<'_>, now: Record<'_>) -> Verdict {
    let mut table = Table::new();
    table.writer.push(&written).unwrap();
    table.commit();
    let (mut verifier, mut rows) = (Verifier::new(table.open().unwrap()), Vec::new());
    verifier.read(table.files.remove(0), &mut |_, row| rows.push(row)).unwrap();
    verifier.compare(&rows[0], &now).unwrap()
}

#[test]
fn every_part_of_a_record_is_compared() {
    assert_eq!(verdict(PLAIN, PLAIN), Verdict::Same);
    for other in [
        Record { timestamp_ms: 1, ..PLAIN },
        Record { key: Some(b""), ..PLAIN },
        Record { key: Some(&[255]), ..PLAIN },
        Record { headers: &[(b"", None)], ..PLAIN },
        Record { value: None, ..PLAIN },
        Record { value: Some(b"other"), ..PLAIN },
        Record { value: Some(&[255]), ..PLAIN },
    ] {
        assert!(matches!(
            (verdict(PLAIN, other), verdict(other, PLAIN)),
            (Verdict::Differs(_), Verdict::Differs(_))
        ));
    }
}

#[test]
fn nesting_and_nulls_are_compared() {
    let kind = json_schema(r#""a":{"type":"array","items":{"type":"array","items":{"type":"integer"}}}"#);
    let values =
        ["null", "[]", "[[]]", "[[1,2]]", "[[1],[2]]", "[[2,1]]", "true"].map(|a| format!(r#"{{"a":{a}}}"#));
    for (written, now) in values.iter().zip(&values[1..]) {
        assert_eq!(
            verdict(kind.record(written.as_bytes()), kind.record(now.as_bytes())),
            Verdict::Differs("the value")
        );
    }
    let other = avro(&[("b", "int")]);
    assert_eq!(verdict(kind.record(b"{}"), other.record(&[0])), Verdict::Differs("the value"));
}

#[test]
fn a_schema_may_be_deleted_or_registered_later() {
    let kind = avro(&[("a", "int")]);
    let known = Record { key: Some(&[0]), key_json: Some("0"), ..kind.record(&[2]) };
    let unknown = Record { key_json: None, content: Content::Undecodable("not found"), ..known };
    assert_eq!(verdict(known, unknown), Verdict::Unverifiable("not found".to_owned()));
    assert_eq!(verdict(unknown, known), Verdict::Same);
    assert_eq!(verdict(unknown, Record { value: Some(&[4]), ..unknown }), Verdict::Differs("the value"));
}

#[test]
fn rows_with_the_rules_of_0_1_3_match() {
    use crate::data::{
        encode::OpenFile,
        layout::Layout,
        row::{Role, RowBuilder},
    };
    let (union, integer) = (avro(&[("u", r#"["int","long"]"#)]), json_schema(r#""n":{"type":"integer"}"#));
    let envelope = br#"{"schema":null,"payload":null}"#;
    let (small, misfit) = (union.record(&[0, 2]), integer.record(br#"{"n":"x"}"#));
    for (record, body) in [
        (small, small.decode()),
        (misfit, Body::Undecodable("the value does not fit".to_owned())),
        (Record { value: Some(envelope), ..PLAIN }, Body::Plain(envelope)),
    ] {
        let mut table = Table::new();
        table.writer.push(&PLAIN).unwrap();
        table.commit();
        table.answer = |_| Some("");
        [small, misfit].iter().for_each(|record| drop(table.write(record).unwrap()));
        table.commit();
        let mut rows = RowBuilder::new(table.open().unwrap());
        rows.is_legacy = true;
        rows.prepare(&union.reader, union.reader.root(), Default::default()).unwrap();
        let layout = Arc::new(Layout::new(&table.stored.0.fields).unwrap());
        let mut file = OpenFile::new(layout.clone());
        rows.append(&layout, &mut file.batch, &record, &body, Role::Appended).unwrap();
        let (mut verifier, mut found) = (Verifier::new(table.open().unwrap()), Vec::new());
        verifier.read(file.finish(None).unwrap().bytes, &mut |_, row| found.push(row)).unwrap();
        assert_eq!(verifier.compare(&found[0], &record).unwrap(), Verdict::Same);
    }
}
