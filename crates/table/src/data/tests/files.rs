//! Partitions, memory, row groups and bounds.

use super::super::encode::OpenFile;
use super::super::layout::Layout;
use super::*;

/// The metrics of the last column, for Avro records with one field.
fn metrics(kind: &str, bodies: &[Vec<u8>]) -> ColumnMetrics {
    let (mut table, kind) = (Table::new(), avro(&[("a", kind)]));
    bodies.iter().for_each(|body| assert_eq!(table.push_bytes(&kind, body), None));
    table.merge().columns.pop().unwrap()
}

fn bounds(kind: &str, bodies: &[Vec<u8>]) -> Option<[Vec<u8>; 2]> {
    let metrics = metrics(kind, bodies);
    Some([metrics.lower?, metrics.upper?])
}

#[test]
fn decimal_bounds_are_signed_and_minimal() {
    for precision in [9, 18, 38] {
        let bounds = |values: [i128; 3]| bounds(&decimal(precision, 2), &values.map(unscaled)).unwrap();
        assert_eq!(bounds([-1, 128, -129]), [[0xff, 0x7f], [0, 0x80]]);
        assert_eq!(bounds([-1, 0, -128]), [[0x80], [0]]);
    }
}

#[test]
fn float_bounds_include_both_zeros_and_are_omitted_with_nan() {
    let bytes = |values: [f32; 2]| values.map(|value| value.to_le_bytes().to_vec());
    assert_eq!(bounds("float", &bytes([-1.0, -2.5])), Some(bytes([-2.5, -1.0])));
    for zero in [0.0, -0.0] {
        assert_eq!(bounds("float", &bytes([zero, zero])), Some(bytes([-0.0, 0.0])));
    }
    let with_nan = metrics("float", &bytes([1.0, f32::NAN]));
    assert_eq!((with_nan.nans, with_nan.lower, with_nan.upper), (Some(1), None, None));
}

#[test]
fn truncated_bounds_enclose_the_value() {
    let of = |kind, value: &[u8]| bounds(kind, &[[&[2 * value.len() as u8], value].concat()]);
    let start = "å".repeat(14);
    for (end, lower, upper) in [
        ("ab", "ab", "ab"),
        ("abc", "ab", "ac"),
        ("a\u{d7ff}c", "a\u{d7ff}", "a\u{e000}"),
        ("a\u{10ffff}c", "a\u{10ffff}", "b"),
    ] {
        let [value, lower, upper] = [end, lower, upper].map(|end| format!("{start}{end}").into_bytes());
        assert_eq!(of("string", &value), Some([lower, upper]));
    }
    assert_eq!(of("bytes", &[&[7][..], &[255; 20]].concat()).unwrap()[1], [8]);
    assert_eq!(of("bytes", &[255; 17]), None);
}

#[test]
fn bounds_enclose_strings_that_parquet_truncates() {
    for letter in ["a", "\u{7f}", "€", "😀"] {
        let (mut table, long) = (Table::new(), letter.repeat(100));
        for value in [Some(long.as_bytes()), None, Some(&b""[..])] {
            table.writer.push(&Record { value, ..PLAIN }).unwrap();
        }
        let found = table.merge().columns.pop().unwrap();
        let upper = String::from_utf8(found.upper.unwrap()).unwrap();
        assert!(found.lower.unwrap().is_empty() && upper > long && upper.chars().count() == 16, "{upper}");
    }
}

#[test]
fn compressed_rows_count_without_spare_capacity() {
    let fields = [Field::required(1, "n", Type::Primitive(Primitive::Long))];
    let (mut file, mut random) = (OpenFile::new(Arc::new(Layout::new(&fields).unwrap())), 1_i64);
    for _ in 0..5 {
        for _ in 0..10_000 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            file.batch.columns[0].push_levels(0, 0);
            file.batch.columns[0].numbers.push(random);
        }
        file.batch.end_rows(10_000);
        file.end_row_group().unwrap();
    }
    let (memory, size) = (file.memory(), file.finish(None).unwrap().bytes.len());
    assert!(memory.abs_diff(size) < size / 20, "{memory} for {size}");
}

#[test]
fn nested_metrics_count_null_parents_and_skip_lists() {
    let inner = avro_record("Inner", &[("n", "int"), ("list", r#"{"type":"array","items":"int"}"#)]);
    let found = metrics(&format!(r#"["null",{inner}]"#), &[vec![0], vec![2, 1, 0], vec![2, 6, 2, 100, 0]]);
    assert_eq!((found.values, found.nulls), (3, 1));
    assert_eq!((found.lower, found.upper), (Some(vec![255; 4]), Some(vec![3, 0, 0, 0])));
}

#[test]
fn buffered_days_are_written_with_the_widened_type() {
    let mut table = Table::new();
    table.push_bytes(&avro(&[("a", "int")]), &[1]);
    table.writer.push(&Record { timestamp_ms: -1, ..avro(&[("a", "long")]).record(&[1]) }).unwrap();
    for _ in 0..2 {
        assert_eq!(
            table.writer.take_file().unwrap().unwrap().columns.pop().unwrap().lower,
            Some(vec![255; 8])
        );
    }
}

#[test]
fn missing_and_impossible_timestamps_have_no_day() {
    for (timestamp_ms, day, has_error) in
        [(-1, None, false), (-2, Some(-1), false), (86_399_999, Some(0), false), (i64::MAX, None, true)]
    {
        let mut writer = Table::new().writer;
        let error = writer.push(&Record { timestamp_ms, ..PLAIN }).unwrap();
        assert_eq!((writer.take_file().unwrap().unwrap().day, error.is_some()), (day, has_error));
    }
}

#[test]
fn thousands_of_days_are_counted_and_the_largest_is_taken_first() {
    let mut writer = Table::new().writer;
    for day in (0..3000).chain([7; 100]) {
        writer.push(&Record { timestamp_ms: day * 86_400_000, ..PLAIN }).unwrap();
    }
    let before = writer.memory();
    assert!((3 << 20..16 << 20).contains(&before), "{before}");
    let file = writer.take_file().unwrap().unwrap();
    assert_eq!((file.day, file.rows), (Some(7), 101));
    assert!(writer.memory() < before);
}

#[test]
fn huge_records_are_compressed_early_and_merge_in_row_groups() {
    let mut table = Table::new();
    for (offset, letter) in (0..).zip(*b"bac") {
        table.writer.push(&Record { offset, value: Some(&vec![letter; 9 << 20]), ..PLAIN }).unwrap();
        assert!(table.writer.memory() < 1 << 20);
    }
    table.files.push(table.writer.take_file().unwrap().unwrap().bytes);
    assert_eq!(table.writer.memory(), 0);
    let mut file = table.merge();
    assert_eq!((file.rows, file.split_offsets.len()), (3, 2));
    let value = file.columns.pop().unwrap();
    assert_eq!([value.lower.unwrap(), value.upper.unwrap()], [b"aaaaaaaaaaaaaaaa", b"cccccccccccccccd"]);
    let mut offsets = Vec::new();
    read_offsets(file.bytes, table.writer.columns(), &mut |_, offset| offsets.push(offset)).unwrap();
    assert_eq!(offsets, [0, 1, 2]);
}

#[test]
fn lists_stay_whole_across_many_rows() {
    let (mut table, kind) = (Table::new(), avro(&[("a", r#"{"type":"array","items":"int"}"#)]));
    let lists = (0..1500).map(|row| format!("{:?}", vec![row; row % 7]));
    lists.clone().for_each(|list| assert_eq!(table.push(&kind, &format!(r#"{{"a":{list}}}"#)), None));
    assert_eq!(table.column("a"), lists.collect::<Vec<_>>());
}

#[test]
fn position_deletes_are_read_by_their_reserved_ids() {
    let fields = [
        Field::required(2_147_483_545, "pos", Type::Primitive(Primitive::Long)),
        Field::required(2_147_483_546, "file_path", Type::Primitive(Primitive::String)),
    ];
    let mut file = OpenFile::new(Arc::new(Layout::new(&fields).unwrap()));
    file.batch.columns.iter_mut().for_each(|column| column.push_levels(0, 0));
    file.batch.columns[0].numbers.push(7);
    file.batch.columns[1].push_bytes(b"a.parquet");
    file.batch.end_rows(1);
    let (bytes, mut found) = (file.finish(None).unwrap().bytes, Vec::new());
    let mut collect = |path: &[u8], position: i64| found.push(format!("{}:{position}", path.escape_ascii()));
    assert!(read_position_deletes(bytes.slice(..bytes.len() - 1), &mut collect).is_err());
    read_position_deletes(bytes, &mut collect).unwrap();
    assert_eq!(found, ["a.parquet:7"]);
}
