//! Captures: TCP streams must be reassembled whatever happens to the packets.

use std::io::{self, Read};
use std::net::{Ipv4Addr, Ipv6Addr};

use ottla_dump::filter::{ErrorFilter, Filter};
use ottla_dump::frame::Direction;
use ottla_dump::limits::CONNECTIONS_MAX;
use ottla_dump::pcap::{Capture, StreamFollower, segment};
use ottla_dump::printer::Format;
use ottla_dump::session::Sessions;
use serde_json::Value;

use crate::support::{CapturedOutput, printer, recorded, request};

const SYN: u8 = 0x02;
const ACK: u8 = 0x10;
const FIN: u8 = 0x01;
const RST: u8 = 0x04;

/// One side of a connection that is being captured.
struct Endpoint {
    ip: Ipv4Addr,
    port: u16,
    sequence: u32,
}

fn sides() -> (Endpoint, Endpoint) {
    let client = Endpoint { ip: Ipv4Addr::new(10, 0, 0, 1), port: 40000, sequence: u32::MAX - 100 };
    let broker = Endpoint { ip: Ipv4Addr::new(10, 0, 0, 2), port: 9092, sequence: 7_000 };
    (client, broker)
}

/// A packet of Ethernet, IPv4 and TCP.
fn packet(from: &mut Endpoint, to: &Endpoint, flags: u8, payload: &[u8]) -> Vec<u8> {
    let mut out = vec![0; 12];
    out.extend([0x08, 0x00, 0x45, 0]);
    out.extend((40 + payload.len() as u16).to_be_bytes());
    out.extend([0, 0, 0x40, 0, 64, 6, 0, 0]);
    out.extend(from.ip.octets());
    out.extend(to.ip.octets());
    out.extend(from.port.to_be_bytes());
    out.extend(to.port.to_be_bytes());
    out.extend(from.sequence.to_be_bytes());
    out.extend([0, 0, 0, 0, 0x50, flags, 0xff, 0xff, 0, 0, 0, 0]);
    out.extend(payload);
    let counted = payload.len() as u32 + u32::from(flags & (SYN | FIN) != 0);
    from.sequence = from.sequence.wrapping_add(counted);
    // Padding up to the minimum size of an Ethernet frame is not part of the payload.
    out.resize(out.len().max(60), 0xee);
    out
}

fn pcap(packets: &[Vec<u8>]) -> Vec<u8> {
    let mut out = Vec::new();
    for number in [0xa1b2_c3d4u32, 0x0002_0004, 0, 0, 65535, 1] {
        out.extend(number.to_le_bytes());
    }
    for (index, packet) in packets.iter().enumerate() {
        for number in [1_700_000_000, 10 * index as u32, packet.len() as u32, packet.len() as u32] {
            out.extend(number.to_le_bytes());
        }
        out.extend(packet);
    }
    out
}

fn pcapng(packets: &[Vec<u8>]) -> Vec<u8> {
    let block = |kind: u32, body: &[u8]| {
        let size = 12 + body.len().next_multiple_of(4);
        let mut out = [kind.to_be_bytes(), (size as u32).to_be_bytes()].concat();
        out.extend(body);
        out.resize(size - 4, 0);
        out.extend((size as u32).to_be_bytes());
        out
    };
    let mut out =
        block(0x0a0d_0d0a, &[0x1a, 0x2b, 0x3c, 0x4d, 0, 1, 0, 0, 255, 255, 255, 255, 255, 255, 255, 255]);
    // Timestamps in nanoseconds.
    out.extend(block(1, &[0, 1, 0, 0, 0, 0, 0, 0, 0, 9, 0, 1, 9, 0, 0, 0, 0, 0, 0, 0]));
    for (index, packet) in packets.iter().enumerate() {
        let time = 1_700_000_000_000_000_000u64 + 10_000 * index as u64;
        let mut body = vec![0, 0, 0, 0];
        body.extend(time.to_be_bytes());
        body.extend([(packet.len() as u32).to_be_bytes(); 2].concat());
        body.extend(packet);
        out.extend(block(6, &body));
    }
    out
}

fn follow_as(format: Format, filter: Filter, capture: &[u8], ports: &[u16]) -> (bool, CapturedOutput) {
    let (mut printer, output) = printer(format);
    let sessions = Sessions::new(filter, false);
    (StreamFollower::new(sessions, ports.to_vec(), &mut printer).follow(capture).unwrap(), output)
}

/// Whether everything was decoded, and the rows other than closings.
fn follow(capture: &[u8], ports: &[u16]) -> (bool, Vec<Value>) {
    let (is_whole, output) = follow_as(Format::Json, Filter::default(), capture, ports);
    (is_whole, output.rows().into_iter().filter(|row| row["direction"] != "closed").collect())
}

/// The connection of the recorded session that is used.
const CONNECTION: u64 = 26;

/// One connection of a recorded session, as packets of at most `size` bytes of payload, with the number of its frames.
fn session(size: usize, with_syn: bool) -> (Vec<Vec<u8>>, usize) {
    let (mut client, mut broker) = sides();
    let mut packets = Vec::new();
    if with_syn {
        packets.push(packet(&mut client, &broker, SYN, &[]));
        packets.push(packet(&mut broker, &client, SYN | ACK, &[]));
    }
    let mut count = 0;
    for raw_frame in
        recorded("librdkafka").into_iter().filter(|raw_frame| raw_frame.connection == CONNECTION).take(60)
    {
        count += 1;
        let framed = [&(raw_frame.bytes.len() as u32).to_be_bytes(), &raw_frame.bytes[..]].concat();
        let (from, to) = match raw_frame.direction {
            Direction::Request => (&mut client, &broker),
            Direction::Response => (&mut broker, &client),
        };
        packets.extend(framed.chunks(size).map(|part| packet(from, to, ACK, part)));
    }
    packets.push(packet(&mut client, &broker, FIN | ACK, &[]));
    packets.push(packet(&mut broker, &client, FIN | ACK, &[]));
    (packets, count)
}

#[test]
fn a_session_is_followed_in_every_kind_of_capture() {
    for (size, with_syn) in [(1460, true), (17, true), (1460, false)] {
        let (packets, count) = session(size, with_syn);
        for capture in [pcap(&packets), pcapng(&packets)] {
            let (is_whole, rows) = follow(&capture, &[]);
            assert!(is_whole);
            assert_eq!(rows.len(), count);
            let responses = rows.iter().filter(|row| row["direction"] == "response");
            assert!(responses.clone().count() > 5);
            assert!(responses.clone().all(|row| row["latency_us"].as_u64().unwrap() > 0));
            assert!(rows[0]["time_us"].as_i64().unwrap() >= 1_700_000_000_000_000);
        }
        assert_eq!(follow(&pcap(&packets), &[9092]).1.len(), count);
        assert_eq!(follow(&pcap(&packets), &[9999]).1.len(), 0);
    }
}

#[test]
fn a_connection_that_is_over_leaves_nothing_behind() {
    let (mut packets, count) = session(1460, true);
    let (mut client, broker) = sides();
    // The end of the broker's side is acknowledged, and that of the client's side is repeated.
    packets.extend([packet(&mut client, &broker, ACK, &[]), packet(&mut client, &broker, FIN | ACK, &[])]);
    let (_, rows) = follow(&pcap(&[packets.clone(), packets].concat()), &[]);
    let numbers: Vec<u64> = rows.iter().filter_map(|row| row["connection"].as_u64()).collect();
    assert_eq!(numbers, [vec![1; count], vec![2; count]].concat());
}

#[test]
fn connections_that_are_too_many_are_told() {
    let (mut client, broker) = sides();
    let mut packets = Vec::new();
    for number in 0..=u16::try_from(CONNECTIONS_MAX).unwrap() {
        client.port = 20_000 + number;
        packets.push(packet(&mut client, &broker, SYN, &[]));
    }
    packets.push(packet(&mut client, &broker, ACK, b"left out"));
    packets.push(packet(&mut client, &broker, ACK, b"left out"));
    let (is_whole, rows) = follow(&pcap(&packets), &[]);
    assert!(!is_whole);
    assert_eq!(rows.len(), 1, "{rows:?}");
    assert!(rows[0]["error"].to_string().contains("further ones are left out"), "{rows:?}");
}

#[test]
fn packets_out_of_order_and_twice_change_nothing() {
    let (packets, count) = session(40, true);
    let (_, in_order) = follow(&pcap(&packets), &[]);
    // A response must not precede its request, so only adjacent packets of the same direction are swapped.
    let sender = |packet: &Vec<u8>| packet[26..30].to_vec();
    let mut swapped = packets.clone();
    for index in (2..swapped.len() - 3).step_by(2) {
        if sender(&swapped[index]) == sender(&swapped[index + 1]) {
            swapped.swap(index, index + 1);
        }
    }
    let doubled: Vec<_> = swapped.iter().flat_map(|packet| [packet.clone(), packet.clone()]).collect();
    for capture in [swapped, doubled] {
        let (is_whole, rows) = follow(&pcap(&capture), &[]);
        assert!(is_whole);
        assert_eq!(rows.len(), count);
        for (row, want) in rows.iter().zip(&in_order) {
            assert_eq!(row["body"], want["body"]);
        }
    }
}

#[test]
fn a_gap_is_told_and_the_next_frame_found() {
    let (packets, count) = session(1460, true);
    // One request is missing, so that request and its response cannot be shown.
    let from_client = |packet: &Vec<u8>| packet[26..30] == [10, 0, 0, 1] && packet.len() > 60;
    let request = packets.iter().enumerate().filter(|(_, packet)| from_client(packet)).nth(5).unwrap().0;
    let mut lost = packets.clone();
    let gone = lost.remove(request);
    let (is_whole, rows) = follow(&pcap(&lost), &[]);
    assert!(!is_whole);
    let errors: Vec<_> = rows.iter().filter_map(|row| row.get("error")).map(Value::to_string).collect();
    let missing = format!("{} bytes are missing", gone.len() - 54);
    assert!(errors.iter().any(|error| error.contains(&missing)), "{missing}: {errors:?}");
    let fine = rows.iter().filter(|row| row.get("error").is_none()).count();
    assert!(fine >= count / 3, "{fine} of {count}");
}

#[test]
fn a_file_that_is_no_capture_is_refused() {
    let (mut printer, _) = printer(Format::Json);
    for bytes in [&b"this is no capture"[..], b"", &[0xd4, 0xc3, 0xb2, 0xa1, 2]] {
        let sessions = Sessions::new(Filter::default(), false);
        let error = StreamFollower::new(sessions, Vec::new(), &mut printer).follow(bytes).unwrap_err();
        let advice = "neither pcap nor pcapng: `tcpdump -w FILE` writes a capture that can be read";
        assert_eq!(error.to_string(), advice, "{bytes:?}");
    }
}

#[test]
fn every_link_type_and_both_versions_of_ip_are_read() {
    let (mut client, broker) = sides();
    let v4 = packet(&mut client, &broker, ACK, b"seven b").split_off(14);
    // With a hop-by-hop header.
    let address = Ipv6Addr::LOCALHOST.octets();
    let v6 = [&[0x60, 0, 0, 0, 0, 35, 0, 64][..], &address, &address, &[6, 0, 1, 4, 0, 0, 0, 0], &v4[20..]]
        .concat();
    let offloaded = [&v4[..2], &[0, 0], &v4[4..]].concat();
    let fragment = [&v4[..6], &[0x20], &v4[7..]].concat();
    let vlans = [&[0; 12][..], &[0x88, 0xa8, 0, 5, 0x81, 0, 0, 7, 8, 0]].concat();
    let plain = [(0, 4), (108, 4), (12, 0), (101, 0), (228, 0), (229, 0), (113, 16), (276, 20)];
    for (link, head) in plain.map(|(link, size)| (link, vec![0; size])).into_iter().chain([(1, vlans)]) {
        let payload = |ip: &[u8]| segment(link, &[&head, ip].concat().into()).map(|segment| segment.payload);
        for ip in [&v4, &v6, &offloaded] {
            assert_eq!(payload(ip).unwrap(), "seven b", "{link}");
            assert_eq!(payload(&ip[..ip.len() - 2]).unwrap(), "seven", "{link}");
        }
        assert_eq!(payload(&fragment), None);
    }
}

/// Gives one byte at a time, and fails where a pipe would wait.
struct Pipe<'a>(&'a [u8]);

impl Read for Pipe<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.0.is_empty() { Err(io::Error::other("it waits")) } else { self.0.read(&mut into[..1]) }
    }
}

#[test]
fn a_capture_may_trickle_and_end_anywhere() {
    let packets = [vec![1; 61], vec![2; 70]];
    let mut binary_time = pcapng(&packets);
    binary_time[48] = 0x80 | 30;
    for (file, time_us) in [
        (pcap(&packets), 1_700_000_000_000_000),
        (pcapng(&packets), 1_700_000_000_000_000),
        (binary_time, 1_583_248_376_846_313),
    ] {
        let mut capture = Capture::open(Pipe(&file)).unwrap();
        let first = capture.next_packet().unwrap().unwrap();
        assert_eq!((first.time_us, first.link, &first.bytes[..]), (time_us, 1, &packets[0][..]));
        assert_eq!(capture.next_packet().unwrap().unwrap().bytes, packets[1]);
        assert_eq!(capture.next_packet().unwrap_err().to_string(), "it waits");
        for end in 28..file.len() {
            let mut capture = Capture::open(&file[..end]).unwrap();
            assert!(std::iter::from_fn(|| capture.next_packet().unwrap()).count() < 2);
        }
    }
}

#[test]
fn a_damaged_block_is_told() {
    let packets = [vec![1; 61]];
    for (mut file, at, why) in [
        (pcap(&packets), 35, "a packet is larger than packets are"),
        (pcapng(&packets), 64, "a packet is larger than packets are"),
        (pcapng(&packets), 71, "a packet of an unknown interface"),
        (pcapng(&packets), 83, "a block is damaged"),
    ] {
        file[at] = 0x7f;
        let error = Capture::open(&file[..]).unwrap().next_packet().unwrap_err().to_string();
        assert!(error.starts_with(why), "{at}: {error}");
    }
}

#[test]
fn each_section_has_its_byte_order_and_interfaces() {
    let section = [0x0a0d_0d0a, 28, 0x1a2b_3c4d, 1, u32::MAX, u32::MAX, 28];
    let (interface, statistics) = ([1, 20, 113, 0, 20], [5, 24, 0, 0, 0, 24]);
    let (enhanced, simple) = ([6, 36, 0, 0, 77, 3, 3, 0x0009_0807, 36], [3, 20, 2, 0x0605, 20]);
    let little = [&section[..], &interface, &statistics, &enhanced, &simple].concat();
    let file: Vec<u8> = little.into_iter().flat_map(u32::to_le_bytes).chain(pcapng(&[vec![4]])).collect();
    let mut capture = Capture::open(&file[..]).unwrap();
    let packets = std::iter::from_fn(|| capture.next_packet().unwrap());
    let read: Vec<_> = packets.map(|packet| (packet.link, packet.time_us, packet.bytes.to_vec())).collect();
    assert_eq!(read, [(113, 77, vec![7, 8, 9]), (113, 0, vec![5, 6]), (1, 1_700_000_000_000_000, vec![4])]);
}

/// A capture of one connection. Each packet has its direction, flags and payload.
fn conversation(packets: &[(Direction, u8, &[u8])]) -> Vec<u8> {
    let (mut client, mut broker) = sides();
    pcap(&Vec::from_iter(packets.iter().map(|(direction, flags, payload)| match direction {
        Direction::Request => packet(&mut client, &broker, *flags, payload),
        Direction::Response => packet(&mut broker, &client, *flags, payload),
    })))
}

fn api_versions() -> Vec<u8> {
    [&[0, 0, 0, 11], &request(18, 0, 1, false, &[])[..]].concat()
}

#[test]
fn the_first_fin_or_reset_is_shown_with_its_sender() {
    use Direction::{Request, Response};
    let asked = api_versions();
    for (ends, expected) in [
        (&[(Response, RST)][..], "reset by the broker"),
        (&[(Request, RST)], "reset by the client"),
        (&[(Response, FIN), (Request, FIN)], "closed by the broker"),
        (&[(Request, FIN), (Request, RST)], "closed by the client"),
        (&[(Response, FIN)], "closed by the broker"),
    ] {
        let ends = ends.iter().map(|(direction, flags)| (*direction, flags | ACK, &[][..]));
        let capture = conversation(&Vec::from_iter([(Request, ACK, &asked[..])].into_iter().chain(ends)));
        let (is_whole, output) = follow_as(Format::Brief, Filter::default(), &capture, &[]);
        let words = Vec::from_iter(
            output.text().lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")),
        );
        let start = "2023-11-14T22:13:20.000Z c1 t";
        let lines = [
            "# c1 is from 10.0.0.1:40000 to 10.0.0.2:9092".to_owned(),
            format!("{start} ApiVersions v0 (no response)"),
            format!("{start} {expected} with 1 unanswered request"),
        ];
        assert!(is_whole);
        assert_eq!(words, lines);
        let shown = |filter| follow_as(Format::Json, filter, &capture, &[]).1.rows();
        assert_eq!(shown(Filter::default())[1]["direction"], "closed");
        assert_eq!(shown(Filter { apis: [0].into(), ..Filter::default() }).len(), 0);
        let errors = shown(Filter { errors: Some(ErrorFilter::Any), ..Filter::default() });
        assert_eq!(errors.len(), usize::from(expected != "closed by the client"));
    }
}

#[test]
fn encrypted_connections_are_named_and_are_a_failure() {
    use Direction::{Request, Response};
    let (hello, data, alert) = (
        &b"\x16\x03\x01\x00\x02hi"[..],
        &b"\x17\x03\x03\x00\x02hi"[..],
        &b"\x15\x03\x03\x00\x02\x02\x32"[..],
    );
    let asked = api_versions();
    for packets in [
        &[(Request, SYN, &[][..]), (Request, ACK, hello), (Response, ACK, data), (Request, ACK, data)][..],
        // The capture begins within a record.
        &[(Response, ACK, &[0xaa; 30]), (Response, ACK, data)],
        // A client without TLS at a listener with TLS.
        &[(Request, ACK, &asked), (Response, ACK, alert)],
    ] {
        for ports in [&[][..], &[9092]] {
            let (is_whole, output) =
                follow_as(Format::Brief, Filter::default(), &conversation(packets), ports);
            assert!(!is_whole);
            assert_eq!(output.text().matches("encrypted with TLS").count(), 1, "{}", output.text());
            assert!(output.omissions()[0].contains("ottla dump proxy"));
        }
    }
    let (is_whole, output) =
        follow_as(Format::Brief, Filter::default(), &conversation(&[(Request, ACK, &[0xaa; 30])]), &[]);
    assert!(!is_whole && output.omissions()[0].contains("no complete Kafka frame"));
}

#[test]
fn a_reset_within_the_first_request_is_shown() {
    let capture =
        conversation(&[(Direction::Request, ACK, &api_versions()[..10]), (Direction::Response, RST, &[])]);
    assert_eq!(follow_as(Format::Json, Filter::default(), &capture, &[]).1.rows()[0]["by"], "broker");
}
