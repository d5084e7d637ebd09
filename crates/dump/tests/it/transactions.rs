//! Markers and the coordinator's records that Kafka has written, in files and in frames.

use std::collections::BTreeSet;
use std::path::Path;

use ottla_dump::filter::Filter;
use ottla_dump::printer::Format;
use ottla_dump::session::Sessions;
use ottla_protocol::generated::fetch::{FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataResponse, MetadataResponseTopic};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Records;
use serde_json::Value;

use crate::support::{CapturedOutput, exchange, file_rows, kafka_directory, printer, raw_frame};

const SEGMENT: &str = "00000000000000000000.log";
const STATE_TOPIC: &str = "__transaction_state";

/// Shows a Fetch response with this segment. From version 13 on, only the Metadata response before it names the topic.
fn fetched(topic: &str, segment: &Path, version: i16, format: Format) -> CapturedOutput {
    let topic_id = Uuid([7; 16]);
    let named = MetadataResponseTopic { name: Some(topic.into()), topic_id, ..Default::default() };
    let metadata = MetadataResponse { topics: vec![named], ..Default::default() };
    let records = Records::Bytes(std::fs::read(segment).unwrap().into());
    let partitions = vec![PartitionData { records, ..Default::default() }];
    let data = FetchableTopicResponse { topic: topic.into(), topic_id, partitions, ..Default::default() };
    let fetch = FetchResponse { responses: vec![data], ..Default::default() };
    let frames = [
        exchange(&MetadataRequest::default(), &metadata, 12),
        exchange(&FetchRequest::default(), &fetch, version),
    ];
    let (mut printer, output) = printer(format);
    let mut sessions = Sessions::new(Filter::default(), false);
    for (direction, bytes) in frames.into_iter().flatten() {
        printer.frame(&sessions.decode(raw_frame(direction, bytes)).unwrap()).unwrap();
    }
    output
}

fn records(output: &CapturedOutput) -> Vec<Value> {
    let response = output.rows().pop().unwrap();
    let batches = response["body"]["Responses"][0]["Partitions"][0]["Records"].as_array().unwrap();
    batches.iter().flat_map(|batch| batch["records"].as_array().unwrap().clone()).collect()
}

fn meanings(records: &[Value]) -> Vec<[Value; 5]> {
    let fields = ["offset", "control", "transaction_state", "key_decoded", "value_decoded"];
    records.iter().map(|record| fields.map(|field| record[field].clone())).collect()
}

#[test]
fn a_marker_in_a_frame_shows_its_outcome_and_its_coordinator() {
    let directory = kafka_directory("log-dir");
    let segment = directory.path().join("data/transactions-0/00000000000000000010.log");
    assert_eq!(meanings(&records(&fetched("t", &segment, 12, Format::Json))), meanings(&file_rows(&segment)));
    let text = fetched("t", &segment, 12, Format::Text { hex: false }).text();
    for said in [", control: commit\n", ", control: abort\n", "CoordinatorEpoch: int32 = 0\n"] {
        assert!(text.contains(said), "{said}");
    }
}

#[test]
fn the_coordinators_records_name_their_state_in_files_and_in_frames() {
    let directory = kafka_directory("log-dir");
    let (mut states, mut text) = (BTreeSet::new(), String::new());
    for entry in std::fs::read_dir(directory.path().join("data")).unwrap().map(Result::unwrap) {
        if !entry.file_name().to_str().unwrap().starts_with(STATE_TOPIC) {
            continue;
        }
        let segment = entry.path().join(SEGMENT);
        let rows = file_rows(&segment);
        states.extend(rows.iter().map(|row| row["transaction_state"].as_str().unwrap().to_owned()));
        for version in [12, 13] {
            let shown = records(&fetched(STATE_TOPIC, &segment, version, Format::Json));
            assert_eq!(meanings(&shown), meanings(&rows), "{version}");
        }
        let as_data = records(&fetched("t", &segment, 13, Format::Json));
        assert!(as_data.iter().all(|record| record.get("key_decoded").is_none()));
        text += &fetched(STATE_TOPIC, &segment, 13, Format::Text { hex: false }).text();
    }
    let expected = ["CompleteAbort", "CompleteCommit", "Empty", "Ongoing", "PrepareAbort", "PrepareCommit"];
    assert_eq!(states, expected.map(str::to_owned).into());
    assert!(text.contains("TransactionStatus: int8 = 2 (PrepareCommit)\n"));
}
