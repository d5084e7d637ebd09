//! Decodes packet captures: reads pcap and pcapng files, reassembles TCP streams, and splits them into frames.

mod capture;
mod packet;
mod stream;

use std::collections::HashMap;
use std::io::{self, Read};
use std::net::SocketAddr;

use crate::closing::{Closing, Party};
use crate::frame::Direction;
use crate::limits::CONNECTIONS_MAX;
use crate::printer::Printer;
use crate::session::{RawFrame, Sessions};

pub use capture::{Capture, Packet};
pub use packet::{Segment, segment};

use stream::{Reassembler, StreamItem};

/// Size of the header before each packet in a pcap file; in pcapng it is a bit more.
const PACKET_HEAD_BYTES: usize = 16;

const ENCRYPTED: &str = "the capture has connections that are encrypted with TLS, which cannot be decoded; let the clients connect through \
    `ottla dump proxy`, or exclude other protocols with --port";
const NO_FRAMES: &str = "the captured connections have no complete Kafka frame; they may be encrypted, use another protocol, or be cut short by the snapshot length";

/// Shows the sessions of a capture.
pub struct StreamFollower<'a> {
    sessions: Sessions,
    printer: &'a mut Printer,
    /// Ports of brokers; empty for any.
    ports: Vec<u16>,
    connections: HashMap<(SocketAddr, SocketAddr), Connection>,
    last_number: u64,
    is_whole: bool,
    /// Whether connections had to be left out.
    is_full: bool,
    /// Whether any connection has carried data.
    has_payload: bool,
    /// Whether any connection has had a frame, or a reason why it has none.
    has_items: bool,
}

struct Connection {
    number: u64,
    requests: Reassembler,
    responses: Reassembler,
    is_encrypted: bool,
    /// The first FIN or RST.
    closing: Option<Closing>,
}

impl<'a> StreamFollower<'a> {
    /// Shows the frames that `sessions` selects, of connections to brokers at `ports`.
    pub fn new(sessions: Sessions, ports: Vec<u16>, printer: &'a mut Printer) -> Self {
        Self {
            sessions,
            printer,
            ports,
            connections: HashMap::new(),
            last_number: 0,
            is_whole: true,
            is_full: false,
            has_payload: false,
            has_items: false,
        }
    }

    /// Reads a capture to its end. Returns whether every frame could be decoded.
    ///
    /// # Errors
    /// When it cannot be read, or is not a capture. A capture may end within a packet.
    pub fn follow(mut self, from: impl Read) -> io::Result<bool> {
        let mut capture = Capture::open(from)?;
        while let Some(packet) = capture.next_packet()? {
            self.printer.progress(PACKET_HEAD_BYTES + packet.bytes.len());
            if let Some(segment) = segment(packet.link, &packet.bytes) {
                self.segment(&segment, packet.time_us)?;
            }
            // The next packet of a live capture may take long.
            if capture.is_drained() {
                self.printer.flush()?;
            }
        }
        let mut left: Vec<_> = self.connections.drain().map(|(_, connection)| connection).collect();
        left.sort_by_key(|connection| connection.number);
        for mut connection in left {
            self.finish(&mut connection)?;
        }
        if self.has_payload && !self.has_items {
            self.printer.omission(NO_FRAMES);
            return Ok(false);
        }
        Ok(self.is_whole)
    }

    fn segment(&mut self, segment: &Segment, time_us: i64) -> io::Result<()> {
        let (from, to) = (segment.from, segment.to);
        let open = |ports: &[u16], port| ports.is_empty() || ports.contains(&port);
        if !open(&self.ports, from.port()) && !open(&self.ports, to.port()) {
            return Ok(());
        }
        // The key of a connection is the pair of client and broker.
        let is_request = match () {
            () if self.connections.contains_key(&(from, to)) => true,
            () if self.connections.contains_key(&(to, from)) => false,
            () if segment.is_syn => !segment.is_ack,
            () if !self.ports.is_empty() => self.ports.contains(&to.port()),
            () => to.port() < from.port(),
        };
        let key = if is_request { (from, to) } else { (to, from) };
        if segment.is_syn && !segment.is_ack {
            // The same ports are used for a new connection.
            if let Some(mut before) = self.connections.remove(&key) {
                self.finish(&mut before)?;
            }
        }
        if !self.connections.contains_key(&key) {
            // Acknowledgements and repeated FINs may follow the end of a connection.
            if !segment.is_syn && segment.payload.is_empty() {
                return Ok(());
            }
            if self.connections.len() >= CONNECTIONS_MAX {
                return self.leave_out(segment, is_request);
            }
        }
        let mut connection = self.connections.remove(&key).unwrap_or_else(|| {
            self.last_number += 1;
            self.sessions.open(self.last_number, key.0, key.1.to_string());
            Connection {
                number: self.last_number,
                requests: Reassembler::default(),
                responses: Reassembler::default(),
                is_encrypted: false,
                closing: None,
            }
        });
        self.has_payload |= !segment.payload.is_empty();
        if segment.is_fin || segment.is_rst {
            let by = if is_request { Party::Client } else { Party::Broker };
            connection.closing.get_or_insert(Closing { by, is_reset: segment.is_rst, error: None, time_us });
        }
        let stream = if is_request { &mut connection.requests } else { &mut connection.responses };
        stream.take(segment, time_us);
        self.drain(&mut connection)?;
        if segment.is_rst || connection.requests.is_over() && connection.responses.is_over() {
            self.finish(&mut connection)
        } else {
            self.connections.insert(key, connection);
            Ok(())
        }
    }

    /// Handles a connection beyond the limit: it is not shown, which is reported once.
    fn leave_out(&mut self, segment: &Segment, is_request: bool) -> io::Result<()> {
        if segment.payload.is_empty() || std::mem::replace(&mut self.is_full, true) {
            return Ok(());
        }
        self.is_whole = false;
        let direction = if is_request { Direction::Request } else { Direction::Response };
        let why =
            format!("{CONNECTIONS_MAX} connections are open, further ones are left out: choose by --port");
        self.printer.unreadable(self.last_number + 1, direction, &why)
    }

    /// Ends a connection, whose missing bytes will not arrive any more.
    fn finish(&mut self, connection: &mut Connection) -> io::Result<()> {
        while connection.requests.give_up() | connection.responses.give_up() {
            self.drain(connection)?;
        }
        // Without ports, the capture may have connections of any protocol.
        let is_relevant =
            !self.ports.is_empty() || connection.requests.has_frames() || connection.is_encrypted;
        let closing = connection.closing.as_ref().filter(|_| is_relevant);
        self.sessions.close(connection.number, closing, self.printer)
    }

    fn drain(&mut self, connection: &mut Connection) -> io::Result<()> {
        let Connection { number, requests, responses, is_encrypted, .. } = connection;
        for (direction, stream) in [(Direction::Request, requests), (Direction::Response, responses)] {
            let is_plausible = |bytes: &[u8]| self.sessions.is_plausible(direction, *number, bytes);
            // What is plausible depends on the previous frames, so they are processed one at a time.
            let mut next = stream.next_item(is_plausible);
            while let Some(piece) = next {
                self.has_items = true;
                match piece {
                    StreamItem::Frame(bytes, time_us) => {
                        let raw = RawFrame { direction, connection: *number, time_us: Some(time_us), bytes };
                        self.is_whole &= self.sessions.show(raw, self.printer)?;
                    }
                    StreamItem::Unreadable(why) => {
                        self.is_whole &= !self.sessions.unreadable(*number, direction, &why, self.printer)?;
                    }
                    StreamItem::Encrypted if std::mem::replace(is_encrypted, true) => {}
                    StreamItem::Encrypted => {
                        if self.sessions.unreadable(
                            *number,
                            direction,
                            "they are encrypted with TLS",
                            self.printer,
                        )? {
                            self.is_whole = false;
                            self.printer.omission(ENCRYPTED);
                        }
                    }
                }
                next = stream.next_item(|bytes| self.sessions.is_plausible(direction, *number, bytes));
            }
        }
        Ok(())
    }
}
