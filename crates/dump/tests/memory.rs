//! Memory used for malicious frames: it must stay bounded, and there must be an error. There is a single test, so that
//! nothing else allocates meanwhile. An allocation beyond the limit ends it.

#![allow(clippy::print_stdout, reason = "the figures belong to the test")]

use std::alloc::System;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use bytes::Bytes;
use cap::Cap;
use ottla_dump::filter::Filter;
use ottla_dump::frame::Direction;
use ottla_dump::printer::{Format, Printer};
use ottla_dump::proxy::{Proxy, ProxyOptions, ProxyTls};
use ottla_dump::session::{RawFrame, Sessions};
use ottla_protocol::records::{Builder, Compression};
use tokio_util::sync::CancellationToken;

#[global_allocator]
static ALLOCATOR: Cap<System> = Cap::new(System, usize::MAX);

const MIB: usize = 1 << 20;

/// Decodes a request and prints it in both formats to nowhere, with at most `most` bytes of memory. Returns the error.
fn within(most: usize, bytes: Bytes) -> Option<String> {
    let mut sessions = Sessions::new(Filter::default(), false);
    ALLOCATOR.set_limit(ALLOCATOR.allocated() + most).expect("less is in use");
    let raw_frame = RawFrame { direction: Direction::Request, connection: 1, time_us: None, bytes };
    let shown = sessions.decode(raw_frame).expect("nothing is filtered");
    for format in [Format::Json, Format::Text { hex: false }] {
        let mut printer = Printer::new(format, Box::new(std::io::sink()));
        printer.frame(&shown).expect("a sink takes everything");
    }
    let why = shown.failure.as_ref().map(ToString::to_string);
    drop(shown);
    ALLOCATOR.set_limit(usize::MAX).expect("there is no limit");
    why
}

fn request(key: i16, version: i16, flexible: bool, body: &[u8]) -> Bytes {
    let head = [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0, 0, 0, 1, 0, 1, b't']].concat();
    head.into_iter().chain(flexible.then_some(0)).chain(body.iter().copied()).collect()
}

fn uvarint(mut value: usize) -> Vec<u8> {
    let mut out = Vec::new();
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
    out
}

#[test]
fn hostile_frames_cost_no_more_than_they_may() {
    a_count_that_lies();
    many_tiny_elements();
    bombs();
    envelopes_in_envelopes();
    frames_that_nobody_shows();
}

/// Metadata 1: an array of topics.
fn a_count_that_lies() {
    for count in [i32::MAX, i32::MIN, -2, 1 << 20] {
        let why = within(MIB, request(3, 1, false, &count.to_be_bytes()));
        assert!(why.expect("it fails").contains("does not fit"));
    }
}

/// Metadata 9 with 2 million topics without names: 4 MB that would become 400 MB of fields.
fn many_tiny_elements() {
    let count = 2 << 20;
    let mut body = uvarint(count + 1);
    body.extend(std::iter::repeat_n([1, 0], count).flatten());
    let why = within(400 * MIB, request(3, 9, true, &body)).expect("it fails");
    assert!(why.contains("more than 1048576 fields"), "{why}");
}

/// Produce 3 with six batches of 32 MiB each.
fn bombs() {
    for compression in [Compression::Gzip(1), Compression::Zstd(1)] {
        let mut builder = Builder::new(compression);
        let value = vec![b'a'; 8 * MIB];
        for _ in 0..4 {
            builder.append(0, None, Some(&value), &[]).expect("it fits");
        }
        let records = builder.finish().expect("it fits").repeat(6);
        let mut body = vec![0xff, 0xff, 0, 1, 0, 0, 0, 9, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 0];
        body.extend((records.len() as i32).to_be_bytes());
        body.extend(records);
        println!("{compression:?}: a frame of {} bytes", body.len());
        // 128 MiB of records, and what a growing vector takes in addition.
        let why = within(420 * MIB, request(0, 3, false, &body)).expect("it fails");
        assert!(why.contains("decompress to more than"), "{why}");
    }
}

/// Envelope 0: the request, no principal, no address.
fn envelopes_in_envelopes() {
    let mut inner = request(18, 0, false, &[]);
    for _ in 0..40 {
        let body = [&uvarint(inner.len() + 1)[..], &inner, &[0, 1, 0]].concat();
        inner = request(58, 0, true, &body);
    }
    assert_eq!(within(MIB, inner), None);
}

/// Small frames that have passed the proxy, each alone. While they wait, they must not keep the larger read buffers.
fn frames_that_nobody_shows() {
    let echo = TcpListener::bind("127.0.0.1:0").expect("a port");
    let upstream = echo.local_addr().expect("it listens").to_string();
    let echo = std::thread::spawn(move || {
        let (mut from, _) = echo.accept().expect("the proxy");
        let mut to = from.try_clone().expect("a descriptor");
        std::io::copy(&mut from, &mut to).expect("an echo");
    });
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let (listen, tls, timeout) =
        ("127.0.0.1:0".to_owned(), ProxyTls::default(), std::time::Duration::from_secs(20));
    let options = ProxyOptions { listen, upstream, advertised_host: None, tls, timeout };
    let stop = CancellationToken::new();
    let (proxy, events) = runtime.block_on(Proxy::bind(options, stop.clone())).expect("a port");
    let mut client = TcpStream::connect(proxy.local_addr().expect("it listens")).expect("the proxy");
    let served = runtime.spawn(proxy.run());

    ALLOCATOR.set_limit(ALLOCATOR.allocated() + 16 * MIB).expect("less is in use");
    let frame = [0, 0, 0, 8, 0, 18, 0, 0, 0, 0, 0, 1];
    for _ in 0..2000 {
        client.write_all(&frame).expect("sent");
        client.read_exact(&mut [0; 12]).expect("an answer");
    }
    ALLOCATOR.set_limit(usize::MAX).expect("there is no limit");
    assert!(events.len() >= 2 * 2000, "{} events wait", events.len());
    drop(client);
    echo.join().expect("it ends with the connection");
    stop.cancel();
    runtime.block_on(served).expect("it ends");
}
