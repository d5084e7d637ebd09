//! Text files as people save them, and what clients have chosen to send.

use ottla_dump::hex_input::HexInput;
use ottla_dump::printer::Format;
use ottla_protocol::generated::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::text::is_unprintable;
use ottla_protocol::wire::Message;

use crate::support::{CapturedOutput, file_rows, printer, request};

#[test]
fn text_files_are_the_same_however_they_are_saved() {
    let directory = tempfile::tempdir().unwrap();
    for (name, text, expected) in [
        ("meta.properties", "node.id=4\nrack=S\\\n  üd\n", "\"Süd\""),
        ("recovery-point-offset-checkpoint", "0\n1\norders 3 77\n", "\"offset\":77"),
        ("quorum-state", "{\"leaderId\":5}\n", ":5"),
    ] {
        let rows = |bytes: &[u8]| {
            std::fs::write(directory.path().join(name), bytes).unwrap();
            serde_json::to_string(&file_rows(&directory.path().join(name))).unwrap()
        };
        let plain = rows(text.as_bytes());
        assert!(plain.contains(expected), "{plain}");
        let saved = format!("\u{feff}{text}\n \n").replace('\n', "\r\n");
        assert_eq!(rows(saved.as_bytes()), plain);
        assert_eq!(rows(&saved.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<_>>()), plain);
    }
}

fn join(group: &str, subscription: &'static [u8], format: Format) -> CapturedOutput {
    let protocol = JoinGroupRequestProtocol { metadata: subscription.into(), ..Default::default() };
    let join = JoinGroupRequest { group_id: group.into(), protocols: vec![protocol], ..Default::default() };
    let (mut printer, output) = printer(format);
    let frame = request(11, 1, 1, false, &join.encode(1).unwrap());
    assert!(HexInput::Requests.show(&frame, false, &mut printer).unwrap());
    printer.title(group).unwrap();
    output
}

#[test]
fn control_characters_of_names_are_not_written() {
    for group in ["a\u{1b}[2J", "a\u{7f}\u{9b}2J", "a\u{202e}\u{2028}\r"] {
        for format in [Format::Json, Format::Text { hex: true }] {
            let text = join(group, b"", format).text();
            assert!(!text.replace('\n', "").contains(is_unprintable), "{text:?}");
        }
        assert_eq!(join(group, b"", Format::Json).rows()[0]["body"]["GroupId"], group);
    }
}

#[test]
fn a_subscription_of_kafka_go_is_decoded() {
    let text = join("g", b"\0\x01\0\0\0\x01\0\x06orders\xff\xff\xff\xff", Format::Text { hex: false }).text();
    assert!(text.contains("ConsumerProtocolSubscription v1") && text.contains("\"orders\""), "{text}");
}
