//! The records of groups and of their share partitions, and the batches of ShareFetch.

use std::path::{Path, PathBuf};

use ottla_dump::file::{FileOptions, show};
use ottla_dump::filter::Filter;
use ottla_dump::printer::Format;
use ottla_dump::session::Sessions;
use ottla_protocol::generated::records::{group, share_group, share_state, streams_group};
use ottla_protocol::generated::share_fetch::{
    PartitionData, ShareFetchRequest, ShareFetchResponse, ShareFetchableTopicResponse,
};
use ottla_protocol::records::{Builder, Compression};
use ottla_protocol::wire::{Message, Records};

use crate::support::{exchange, file_rows, printer, raw_frame};

/// A batch with one record.
fn batch(key: Option<&[u8]>, value: &[u8]) -> Vec<u8> {
    let mut builder = Builder::new(Compression::None);
    builder.append(0, key, Some(value), &[]).unwrap();
    builder.finish().unwrap()
}

/// A segment of `topic` with one record of a coordinator.
fn segment(directory: &Path, topic: &str, number: i16, key: &impl Message, value: &impl Message) -> PathBuf {
    let key = [&number.to_be_bytes()[..], &key.encode(0).unwrap()].concat();
    let value = [&[0, 0][..], &value.encode(0).unwrap()].concat();
    let partition = directory.join(format!("{topic}-0"));
    std::fs::create_dir_all(&partition).unwrap();
    let path = partition.join("00000000000000000000.log");
    std::fs::write(&path, batch(Some(&key), &value)).unwrap();
    path
}

fn text(path: &Path) -> String {
    let (mut printer, output) = printer(Format::Text { hex: false });
    assert!(show(path, &FileOptions::default(), &mut printer).unwrap(), "{}", output.text());
    output.text()
}

#[test]
fn the_topic_decides_what_the_type_of_a_record_means() {
    let directory = tempfile::tempdir().unwrap();
    macro_rules! check {
        ($topic:expr, $number:expr, $module:ident, $key:ident, $value:ident) => {
            let (key, value) = ($module::$key::default(), $module::$value::default());
            let path = segment(directory.path(), $topic, $number, &key, &value);
            let shown = text(&path);
            assert!(shown.contains(stringify!($key)) && shown.contains(stringify!($value)), "{shown}");
            assert!(file_rows(&path)[0].get("value_decoded").is_some());
        };
    }
    check!("__share_group_state", 0, share_state, ShareSnapshotKey, ShareSnapshotValue);
    check!("__share_group_state", 1, share_state, ShareUpdateKey, ShareUpdateValue);
    check!("__consumer_offsets", 0, group, OffsetCommitKey, OffsetCommitValue);
    check!("__consumer_offsets", 1, group, OffsetCommitKey, OffsetCommitValue);
    check!("__consumer_offsets", 5, group, ConsumerGroupMemberMetadataKey, ConsumerGroupMemberMetadataValue);
    check!("__consumer_offsets", 11, share_group, ShareGroupMetadataKey, ShareGroupMetadataValue);
    check!("__consumer_offsets", 23, streams_group, StreamsGroupTopologyKey, StreamsGroupTopologyValue);
}

#[test]
fn a_delivery_state_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let state_batches = vec![share_state::StateBatch { delivery_state: 2, ..Default::default() }];
    let value = share_state::ShareSnapshotValue { state_batches, ..Default::default() };
    let key = share_state::ShareSnapshotKey::default();
    let shown = text(&segment(directory.path(), "__share_group_state", 0, &key, &value));
    assert!(shown.contains("DeliveryState: int8 = 2 (Acknowledged)\n"), "{shown}");
}

#[test]
fn the_batches_of_a_share_fetch_are_decoded_and_the_last_may_be_cut() {
    let whole = batch(None, b"job");
    let records = Records::Bytes([&whole[..], &whole[..30]].concat().into());
    let partitions = vec![PartitionData { records, ..Default::default() }];
    let responses = vec![ShareFetchableTopicResponse { partitions, ..Default::default() }];
    let response = ShareFetchResponse { responses, ..Default::default() };
    let (mut printer, output) = printer(Format::Json);
    let mut sessions = Sessions::new(Filter::default(), false);
    for (direction, bytes) in exchange(&ShareFetchRequest::default(), &response, 1) {
        let frame = sessions.decode(raw_frame(direction, bytes)).unwrap();
        assert!(frame.failure.is_none(), "{:?}", frame.failure);
        printer.frame(&frame).unwrap();
    }
    let response = output.rows().pop().unwrap();
    let batches = &response["body"]["Responses"][0]["Partitions"][0]["Records"];
    assert_eq!(batches[0]["records"].as_array().unwrap().len(), 1, "{batches}");
}
