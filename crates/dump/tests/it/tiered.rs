//! The files of tiered topics, and the corpus of the fuzz target `tiered_file`.

use bytes::Bytes;
use ottla_dump::file::{FileOptions, show};
use ottla_dump::printer::Format;
use ottla_protocol::ids::{Offset, ProducerId};
use ottla_protocol::records::{Builder, Compression};
use ottla_tier::{Aborted, Crossing, Ending, ObjectBuilder, Stamp};
use serde_json::Value;

use crate::fuzz_body::{sealed, tiered_file, with_checksums};
use crate::replay::replay;
use crate::support::{fixture, printer};

/// Whether the file is whole, and its rows. As text it has to be as whole.
fn shown(name: &str, contents: &[u8]) -> (bool, Vec<Value>) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(name);
    std::fs::write(&path, contents).unwrap();
    let (mut json, output) = printer(Format::Json);
    let is_whole = show(&path, &FileOptions::default(), &mut json).unwrap();
    let mut text = printer(Format::Text { hex: true }).0;
    assert_eq!(show(&path, &FileOptions::default(), &mut text).unwrap(), is_whole);
    (is_whole, output.rows())
}

fn kinds(rows: &[Value]) -> String {
    fn kind(row: &Value) -> &str {
        let others = [("error", "error"), ("offset", "record"), ("last_sequence", "producer")];
        row["kind"]
            .as_str()
            .or_else(|| Some(others.iter().find(|(key, _)| row.get(key).is_some())?.1))
            .unwrap()
    }
    Vec::from_iter(rows.iter().map(kind)).join(" ")
}

fn sample(name: &str) -> Vec<u8> {
    std::fs::read(fixture("../fuzz/corpus/tiered_file").join(name)).unwrap()
}

/// Two transactions that end behind it, of which the first is aborted.
fn object() -> Bytes {
    let mut object = ObjectBuilder::new(Offset(5));
    let aborted = Aborted { producer_id: ProducerId(5), first_offset: Offset(5), last_offset: Offset(9) };
    let mut ending = Ending::default();
    for number in [5, 6] {
        let (producer_id, first_offset) = (ProducerId(number), Offset(number));
        let mut batch = Builder::new(Compression::None)
            .base_offset(first_offset)
            .producer(producer_id, 0, 0)
            .transactional();
        batch.append(1000, None, Some(b"value"), &[]).unwrap();
        object.push(&batch.finish().unwrap(), &[aborted]).unwrap();
        let is_aborted = number == 5;
        ending.crossing.push(Crossing {
            producer_id,
            producer_epoch: 0,
            coordinator_epoch: 0,
            first_offset,
            is_aborted,
        });
    }
    object.finish(Stamp::default(), Offset(7), Some(&ending), 0).contents
}

#[test]
fn an_object_tells_the_outcomes_of_transactions_that_end_behind_it() {
    let (is_whole, rows) = shown("a.object", &object());
    assert_eq!((is_whole, &*kinds(&rows)), (true, "record record block aborted crossing crossing object"));
    assert_eq!(
        [0, 1, 4, 5].map(|at| &rows[at]["committed"]),
        [false, true, false, true].map(Value::from).each_ref()
    );
    assert_eq!((&rows[6]["start"], &rows[6]["end"]), (&5.into(), &7.into()));
}

#[test]
fn damage_to_any_byte_of_an_object_is_shown_beside_what_is_left() {
    let object = object();
    for at in 0..object.len() {
        let mut damaged = object.to_vec();
        damaged[at] ^= 1;
        let (is_whole, rows) = shown("a.object", &damaged);
        assert!(!is_whole && kinds(&rows).contains("error"), "{at}");
        with_checksums(&damaged).iter().for_each(|file| tiered_file(file));
    }
    let (is_whole, rows) = shown("a.object", &object[..object.len() - 1]);
    assert!(!is_whole && kinds(&rows).starts_with("record record error"), "{rows:?}");
}

#[test]
fn the_files_that_a_broker_wrote_are_shown_unless_they_were_edited() {
    for (name, mut contents, expected) in [
        ("a.object", sample("object"), "record record block producer object"),
        ("a.manifest", sealed("manifest", &sample("manifest")), "manifest epoch object"),
        ("a.manifest", sealed("manifest", &sample("paged-manifest")), "manifest epoch page object"),
        ("a.page", sealed("page", &sample("page")), "object"),
        ("topic.json", sealed("topic", &sample("topic")), "topic setting setting"),
    ] {
        let (is_whole, rows) = shown(name, &contents);
        assert_eq!((is_whole, &*kinds(&rows)), (true, expected));
        contents.push(b'\n');
        let (is_whole, rows) = shown(name, &contents);
        assert!(!is_whole && kinds(&rows).ends_with("error"), "{name}");
    }
}

#[test]
fn the_corpus_is_replayed() {
    replay("tiered_file", 5, tiered_file);
    assert_eq!(with_checksums(&object()).unwrap(), object());
}
