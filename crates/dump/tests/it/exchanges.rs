//! The view with one line for a request and its response, and the filters by topic and group.

use ottla_dump::file::{FileOptions, show};
use ottla_dump::filter::Filter;
use ottla_dump::frame::Direction;
use ottla_dump::printer::Format;
use ottla_dump::session::{RawFrame, Sessions};
use ottla_protocol::generated::end_txn::{EndTxnRequest, EndTxnResponse};
use ottla_protocol::generated::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, FetchableTopicResponse, ForgottenTopic,
    PartitionData,
};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataResponse, MetadataResponseTopic};
use ottla_protocol::ids::Uuid;

use crate::support::{CapturedOutput, SESSIONS, exchange, fixture, printer, raw_frame, recorded, request};

const ORDERS: Uuid = Uuid([7; 16]);

type Frames = [(Direction, Vec<u8>); 2];

fn of_recording(name: &str, filter: Filter) -> CapturedOutput {
    let (mut printer, output) = printer(Format::Brief);
    let path = fixture(&format!("protocol/tests/fixtures/sessions/{name}.frames"));
    assert!(show(&path, &FileOptions { filter, ..FileOptions::default() }, &mut printer).unwrap());
    output
}

/// The lines with single spaces, and the omissions. Frames are 1.5 ms apart.
fn lines(filter: Filter, exchanges: &[Frames]) -> (Vec<String>, Vec<String>) {
    let (mut printer, output) = printer(Format::Brief);
    let mut sessions = Sessions::new(filter, false);
    for ((direction, bytes), index) in exchanges.iter().flatten().zip(0..) {
        let raw = RawFrame { time_us: Some(1_500 * index), ..raw_frame(*direction, bytes.clone()) };
        assert!(sessions.show(raw, &mut printer).unwrap());
    }
    let text = output.text();
    (text.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")).collect(), output.omissions())
}

fn naming() -> Frames {
    let topic = MetadataResponseTopic { name: Some("orders".into()), topic_id: ORDERS, ..Default::default() };
    exchange(&MetadataRequest::default(), &MetadataResponse { topics: vec![topic], ..Default::default() }, 12)
}

/// Opens a fetch session for orders-2, which has the error.
fn first_fetch(error_code: i16) -> Frames {
    let partitions = vec![FetchPartition { partition: 2, ..Default::default() }];
    let topics = vec![FetchTopic { topic_id: ORDERS, partitions, ..Default::default() }];
    let partitions = vec![PartitionData { partition_index: 2, error_code, ..Default::default() }];
    let responses = vec![FetchableTopicResponse { topic_id: ORDERS, partitions, ..Default::default() }];
    exchange(
        &FetchRequest { session_epoch: 0, topics, ..Default::default() },
        &FetchResponse { responses, ..Default::default() },
        16,
    )
}

fn incremental_fetch(forgotten_topics_data: Vec<ForgottenTopic>) -> Frames {
    let asked = FetchRequest { session_id: 5, session_epoch: 1, forgotten_topics_data, ..Default::default() };
    exchange(&asked, &FetchResponse::default(), 16)
}

fn by_topic(name: &str) -> Filter {
    Filter { topics: [name.to_owned()].into(), ..Filter::default() }
}

#[test]
fn every_request_of_real_clients_has_one_line() {
    for (name, _) in SESSIONS {
        let requests = recorded(name).iter().filter(|raw| raw.direction == Direction::Request).count();
        let text = of_recording(name, Filter::default()).text();
        assert_eq!(text.lines().filter(|line| !line.starts_with('#')).count(), requests, "{name}: {text}");
        assert!(text.contains(" records=") && !text.contains("=id:"), "{name}: {text}");
    }
}

#[test]
fn a_line_has_time_client_latency_topic_and_errors() {
    let expected = [
        "1970-01-01T00:00:00.000Z c1 t Metadata v12 1.500 ms topic=orders",
        "1970-01-01T00:00:00.003Z c1 t Fetch v16 1.500 ms topic=orders NOT_LEADER_OR_FOLLOWER (orders-2)",
    ];
    assert_eq!(lines(Filter::default(), &[naming(), first_fetch(6)]).0, expected);
}

#[test]
fn names_cannot_forge_lines_or_control_the_terminal() {
    let heartbeat = request(12, 0, 1, false, b"\0\x05a\n\x1b[m\0\0\0\x01\0\x01m").to_vec();
    let frames = [(Direction::Request, heartbeat), (Direction::Response, vec![0, 0, 0, 1, 0, 27])];
    let (lines, _) = lines(Filter::default(), &[frames]);
    assert!(
        matches!(&lines[..], [line] if line.ends_with(r#"group="a\n\u{1b}[m" REBALANCE_IN_PROGRESS"#)),
        "{lines:?}"
    );
}

#[test]
fn incremental_fetches_belong_to_the_topics_of_their_session() {
    let forgotten = vec![ForgottenTopic { topic_id: ORDERS, partitions: vec![2], ..Default::default() }];
    let session = [
        naming(),
        first_fetch(0),
        incremental_fetch(vec![]),
        incremental_fetch(forgotten),
        incremental_fetch(vec![]),
    ];
    let (shown, omissions) = lines(by_topic("orders"), &session);
    assert!(shown.len() == 4 && shown.iter().all(|line| line.ends_with("topic=orders")), "{shown:?}");
    assert!(omissions.is_empty(), "{omissions:?}");
    assert_eq!(lines(by_topic("other"), &session), (vec![], vec![]));
}

#[test]
fn a_filter_that_cannot_tell_the_topic_says_so_once() {
    let advice = format!("--topic-id {ORDERS}");
    for (frames, why) in [(first_fetch(0), advice.as_str()), (incremental_fetch(vec![]), "fetch session")] {
        let session = [frames.clone(), frames];
        let (shown, omissions) = lines(by_topic("orders"), &session);
        assert!(shown.is_empty() && matches!(&omissions[..], [only] if only.contains(why)), "{omissions:?}");
        assert_eq!(lines(Filter { apis: [0].into(), ..by_topic("orders") }, &session), (vec![], vec![]));
    }
    let (shown, omissions) =
        lines(Filter { topic_ids: [ORDERS].into(), ..Filter::default() }, &[first_fetch(0)]);
    assert!(shown[0].ends_with(&format!("topic=id:{ORDERS}")) && omissions.is_empty(), "{shown:?}");
}

#[test]
fn the_filter_by_group_selects_its_requests_and_its_lookups() {
    let all = of_recording("aiokafka", Filter::default()).text();
    let join = all.lines().find(|line| line.contains("JoinGroup")).unwrap();
    let named = join.split_whitespace().find(|word| word.starts_with("group=")).unwrap();
    let by_group = |name: &str| {
        of_recording("aiokafka", Filter { groups: [name.to_owned()].into(), ..Filter::default() }).text()
    };
    let shown = by_group(&named["group=".len()..]);
    for api in ["FindCoordinator", "JoinGroup", "SyncGroup", "OffsetFetch"] {
        assert!(shown.contains(api), "{api}: {shown}");
    }
    assert!(shown.lines().skip(1).all(|line| line.contains(named)), "{shown}");
    assert_eq!(by_group("nobody").lines().count(), 1);
}

#[test]
fn a_line_names_the_transaction_and_how_it_ends() {
    for (committed, word) in [(true, "commit"), (false, "abort")] {
        let request = EndTxnRequest { transactional_id: "t 1".into(), committed, ..Default::default() };
        let (lines, _) = lines(Filter::default(), &[exchange(&request, &EndTxnResponse::default(), 3)]);
        assert!(lines[0].ends_with(&format!(r#" transaction="t 1" {word}"#)), "{lines:?}");
    }
}

#[test]
fn a_filter_is_refused_for_a_file_without_frames() {
    let segment = tempfile::Builder::new().suffix(".log").tempfile().unwrap();
    let options = FileOptions { filter: by_topic("orders"), ..FileOptions::default() };
    let error = show(segment.path(), &options, &mut printer(Format::Json).0).unwrap_err();
    assert!(error.to_string().contains("apply only to recordings"), "{error}");
}
