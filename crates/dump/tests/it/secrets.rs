//! Secrets are not shown in any format, unless requested.

use bytes::Bytes;
use ottla_dump::filter::Filter;
use ottla_dump::frame::Direction;
use ottla_dump::hex_input::HexInput;
use ottla_dump::printer::Format;
use ottla_dump::session::Sessions;
use ottla_protocol::generated::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialUpsertion,
};
use ottla_protocol::generated::fetch_metadata::{FetchMetadataRequest, FetchMetadataResponse, MetadataEntry};
use ottla_protocol::generated::forward::ForwardRequest;
use ottla_protocol::generated::raft_append::{AppendedEntry, RaftAppendRequest};
use ottla_protocol::generated::raft_snapshot::RaftSnapshotRequest;
use ottla_protocol::generated::records::{RaftLogEntry, UserScramCredentialRecord};
use ottla_protocol::wire::Message;

use crate::support::{file_rows, printer, raw_frame, request};

const SECRET: &str = "correct-horse";
const FORMATS: [Format; 3] = [Format::Json, Format::Text { hex: false }, Format::Text { hex: true }];

/// Whether the text contains the secret: as text, in hex with or without spaces, or in base64.
fn holds_secret(text: &str) -> bool {
    let spaced: Vec<_> = SECRET.bytes().map(|byte| format!("{byte:02x}")).collect();
    let flat: String = text.split_whitespace().collect();
    [SECRET.to_owned(), spaced.concat(), "Y29ycmVjdC1ob3JzZQ".to_owned()]
        .iter()
        .any(|s| flat.contains(s.as_str()))
        // Lines of hex may break it anywhere.
        || spaced.windows(6).any(|part| text.contains(&part.join(" ")))
}

fn shown(frames: &[(Direction, Bytes)], format: Format, show_secrets: bool) -> String {
    let (mut printer, output) = printer(format);
    let mut sessions = Sessions::new(Filter::default(), show_secrets);
    for (direction, bytes) in frames {
        printer.frame(&sessions.decode(raw_frame(*direction, bytes.clone())).unwrap()).unwrap();
    }
    output.text()
}

fn check(frames: &[(Direction, Bytes)]) {
    for format in FORMATS {
        let masked = shown(frames, format, false);
        assert!(!holds_secret(&masked), "{format:?}: {masked}");
        assert!(masked.contains("masked)"), "{format:?}: {masked}");
        let open = shown(frames, format, true);
        assert!(holds_secret(&open), "{format:?}: {open}");
    }
}

fn sasl_authenticate(cut: usize) -> Bytes {
    let body = [&(SECRET.len() as i32).to_be_bytes(), SECRET.as_bytes()].concat();
    let whole = request(36, 0, 1, false, &body);
    whole.slice(..whole.len() - cut)
}

#[test]
fn sasl_payloads() {
    check(&[(Direction::Request, sasl_authenticate(0))]);
    let response = [&[0, 0, 0, 1, 0, 0, 255, 255, 0, 0, 0, 13], SECRET.as_bytes()].concat();
    check(&[(Direction::Request, sasl_authenticate(0)), (Direction::Response, response.into())]);
}

#[test]
fn what_did_not_decode_of_them() {
    let body = [&(SECRET.len() as i32 + 9).to_be_bytes(), SECRET.as_bytes()].concat();
    check(&[(Direction::Request, request(36, 0, 1, false, &body))]);
    // An unknown version.
    check(&[(Direction::Request, request(36, 99, 1, true, SECRET.as_bytes()))]);
    // An unknown API: CreateDelegationToken.
    let answer = [&[0, 0, 0, 1][..], SECRET.as_bytes()].concat();
    check(&[(Direction::Request, request(38, 3, 1, true, &[])), (Direction::Response, answer.into())]);
}

#[test]
fn tokens_without_a_header() {
    let handshake = request(17, 0, 1, false, b"\0\x05PLAIN");
    let answer = Bytes::from_static(b"\0\0\0\x01\0\0\0\0\0\x01\0\x05PLAIN");
    let token = Bytes::from(format!("\0user\0{SECRET}"));
    let session =
        [(Direction::Request, handshake), (Direction::Response, answer), (Direction::Request, token)];
    check(&session);
    // A known request ends the exchange of tokens.
    let text = shown(
        &[&session[..], &[(Direction::Request, request(18, 0, 2, false, &[]))]].concat(),
        Format::Json,
        false,
    );
    let rows: Vec<_> = text.lines().collect();
    assert!(rows[3].contains("\"ApiVersions\"") && !rows[3].contains("error"), "{}", rows[3]);
}

#[test]
fn scram_credentials_of_requests() {
    let upsertion = ScramCredentialUpsertion {
        name: "alice".into(),
        mechanism: 1,
        iterations: 4096,
        salt: Bytes::from(SECRET),
        salted_password: Bytes::from(SECRET),
        ..ScramCredentialUpsertion::default()
    };
    let message = AlterUserScramCredentialsRequest { upsertions: vec![upsertion], ..Default::default() };
    let body = message.encode(0).unwrap();
    check(&[(Direction::Request, request(51, 0, 1, true, &body))]);
}

#[test]
fn what_controllers_are_told() {
    let forwarded = ForwardRequest { request_body: Bytes::from(SECRET), ..Default::default() };
    check(&[(Direction::Request, request(1006, 0, 1, true, &forwarded.encode(0).unwrap()))]);
    let entry = AppendedEntry { entry: Bytes::from(SECRET), ..Default::default() };
    let appended = RaftAppendRequest { entries: vec![entry], ..Default::default() };
    check(&[(Direction::Request, request(1002, 0, 1, true, &appended.encode(0).unwrap()))]);
    let piece = RaftSnapshotRequest { piece: Bytes::from(SECRET), ..Default::default() };
    check(&[(Direction::Request, request(1003, 0, 1, true, &piece.encode(0).unwrap()))]);
    let entry = MetadataEntry { records: vec![Bytes::from(SECRET)], ..Default::default() };
    let fed = FetchMetadataResponse { entries: vec![entry], ..Default::default() };
    let answer = [&[0, 0, 0, 1, 0][..], &fed.encode(0).unwrap()].concat();
    let asked = request(1005, 0, 1, true, &FetchMetadataRequest::default().encode(0).unwrap());
    check(&[(Direction::Request, asked), (Direction::Response, answer.into())]);
}

#[test]
fn settings_that_hold_passwords() {
    // IncrementalAlterConfigs 0: one resource, two settings, not for validation only.
    let set = |name: &str, value: &str| {
        let text = |t: &str| [&(t.len() as i16).to_be_bytes(), t.as_bytes()].concat();
        [text(name), vec![0], text(value)].concat()
    };
    for name in ["listener.name.a.sasl.jaas.config", "ottla.first.users"] {
        let body = [
            &[0, 0, 0, 1, 4, 0, 1, b'1', 0, 0, 0, 2][..],
            &set(name, SECRET),
            &set("log.retention.ms", "7"),
            &[0],
        ]
        .concat();
        let frames = [(Direction::Request, request(44, 0, 1, false, &body))];
        check(&frames);
        let text = shown(&frames, Format::Json, false);
        assert!(text.contains("\"Value\":\"7\"") && !text.contains("error"), "{text}");
    }
}

#[test]
fn passwords_in_the_settings_of_a_node() {
    let check_settings = |secret: String, is_whole: bool| {
        let settings = format!("super.users=User:alice\n{secret}\nnode.id=7\n");
        check_file("server.properties", settings.as_bytes(), is_whole, true);
    };
    check_settings(format!("ssl.keystore.password={SECRET}"), true);
    check_settings(format!("ssl.key.password {SECRET}"), true);
    let module = format!("M required \\\n  user_alice={SECRET} \\\r\n  user_bob={SECRET};");
    check_settings(format!("listener.name.a.plain.sasl.jaas.config={module}"), true);
    for line in [
        "sasl.jaas.config=M required \\ \n  user_bob=\"*\";",
        "sasl.jaas.config=M required\n  username=\"bob\" password = \"*\";",
        "ssl.keystore.key=-----BEGIN PRIVATE KEY-----\n*\n*==\n-----END PRIVATE KEY-----",
        "ssl.key.pem=*",
        "ottla.first.users=bob:\\\n *",
        "OTTLA_FIRST_USERS=bob:*",
        "export KAFKA_SSL_KEY_PASSWORD=*",
        "basic.auth.user.info=bob:*",
    ] {
        check_settings(line.replace('*', SECRET), true);
        let alice_last = format!("{}\nsuper.users=User:alice", line.replace('*', SECRET));
        let wide: Vec<u8> =
            format!("\u{feff}{alice_last}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        check_file("server.properties", &wide, true, true);
    }
    // The error may be in the password itself.
    check_settings(format!("ssl.key.password={SECRET}\\u00"), false);
}

/// A metadata record with a credential of alice, in its frame.
fn credential() -> Vec<u8> {
    let record = UserScramCredentialRecord {
        name: "alice".into(),
        mechanism: 1,
        salt: Bytes::from(SECRET),
        stored_key: Bytes::from(SECRET),
        server_key: Bytes::from(SECRET),
        iterations: 4096,
        ..UserScramCredentialRecord::default()
    };
    [&[1, 11, 0][..], &record.encode(0).unwrap()].concat()
}

fn batch(key: Option<&[u8]>, value: &[u8]) -> Vec<u8> {
    let mut builder = ottla_protocol::records::Builder::new(ottla_protocol::records::Compression::None);
    builder.append(0, key, Some(value), &[]).unwrap();
    builder.finish().unwrap()
}

/// Shows a file in the metadata log's directory and in others. `is_known` is whether the output must mention alice.
fn check_file(name: &str, content: &[u8], is_whole: bool, is_known: bool) {
    for directory in ["__cluster_metadata-0", "report", "bug-1234", "__consumer_offsets-0"] {
        check_path(&format!("{directory}/{name}"), content, is_whole, is_known);
    }
}

fn check_path(name: &str, content: &[u8], is_whole: bool, is_known: bool) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(name);
    std::fs::create_dir(path.parent().unwrap()).unwrap();
    std::fs::write(&path, content).unwrap();
    for format in FORMATS {
        for show_secrets in [false, true] {
            let (mut printer, output) = printer(format);
            let options = ottla_dump::file::FileOptions { show_secrets, ..Default::default() };
            assert_eq!(ottla_dump::file::show(&path, &options, &mut printer).unwrap(), is_whole);
            let text = output.text();
            assert!(!is_known || text.contains("alice"), "{name}, {format:?}: {text}");
            assert_eq!(holds_secret(&text), show_secrets, "{name}, {format:?}: {text}");
        }
    }
}

const LOG: &str = "00000000000000000000.log";
const SNAPSHOT: &str = "00000000000000000009-0000000003.checkpoint";

#[test]
fn credentials_in_the_metadata_log_and_its_snapshots() {
    for name in [LOG, SNAPSHOT] {
        check_file(name, &batch(None, &credential()), true, true);
    }
    // Ottla's own format, with a record of a type from a newer version.
    let unknown = [&[1, 99, 0][..], SECRET.as_bytes()].concat();
    let payload = vec![credential().into(), unknown.into()];
    let entry = RaftLogEntry { kind: 1, payload, ..Default::default() };
    check_file(LOG, &batch(Some(&[0, 0]), &entry.encode(0).unwrap()), false, true);
}

#[test]
fn a_renamed_metadata_log_is_recognized() {
    let entry = RaftLogEntry { kind: 1, payload: vec![credential().into()], ..Default::default() };
    for log in [batch(None, &credential()), batch(Some(&[0, 0]), &entry.encode(0).unwrap())] {
        for name in ["metadata.bak", "a.checkpoint", "a-checkpoint", "a.index", "a.properties"] {
            check_path(&format!("report/{name}"), &log, true, true);
        }
    }
}

#[test]
fn data_with_a_record_that_resembles_metadata_stays_data() {
    let file = tempfile::NamedTempFile::with_suffix(".log").unwrap();
    std::fs::write(&file, [batch(None, &[1, 20, 0, 0]), batch(None, b"order")].concat()).unwrap();
    assert!(file_rows(file.path()).iter().all(|row| row["value"].is_string()));
}

#[test]
fn credentials_in_a_metadata_log_that_is_damaged() {
    let whole = batch(None, &credential());
    // This happens if the log is copied while it is written, or if the disk was full.
    let cut = &whole[..whole.len() - 1];
    let mut without_magic = whole.clone();
    without_magic[16] = 77;
    for name in [LOG, SNAPSHOT] {
        for damaged in [cut, &without_magic] {
            check_file(name, damaged, false, false);
        }
    }
}

#[test]
fn a_pasted_message() {
    let body = [&(SECRET.len() as i32).to_be_bytes(), SECRET.as_bytes()].concat();
    let what = HexInput::named("SaslAuthenticateRequest:0").unwrap();
    for (cut, format) in [(0, Format::Json), (0, Format::Text { hex: true }), (1, Format::Json)] {
        let (mut printer, output) = printer(format);
        let bytes = Bytes::from(body[..body.len() - cut].to_vec());
        assert_eq!(what.show(&bytes, false, &mut printer).unwrap(), cut == 0);
        assert!(!holds_secret(&output.text()), "{}", output.text());
    }
}
