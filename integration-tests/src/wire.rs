//! A blocking connection that can send arbitrary frames, also those that no well-behaved client sends.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::generated::{ApiKey, ResponseHeader};
use ottla_protocol::wire::{Message, Reader};
use ottla_test_support::TimedOut;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, connect, socket_with, sockopt};
use rustls::ClientConnection;

const REPLY_MAX: Duration = Duration::from_secs(30);

/// One TCP connection to a broker.
pub struct Connection {
    stream: TcpStream,
    /// The TLS session, if there is one.
    tls: Option<ClientConnection>,
    next_correlation: i32,
    /// Bytes that are collected to be sent by one write.
    kept: Option<Vec<u8>>,
}

/// What the broker sent.
#[derive(Debug, PartialEq)]
pub enum Reply {
    /// A frame, without its length.
    Frame(Vec<u8>),
    /// The broker closed the connection.
    Closed,
}

impl Reply {
    /// The frame; panics if the connection was closed instead.
    pub fn frame(self) -> Vec<u8> {
        match self {
            Reply::Frame(frame) => frame,
            Reply::Closed => panic!("a reply was expected, the broker closed the connection"),
        }
    }
}

impl Connection {
    /// Connects.
    pub fn open(address: SocketAddr) -> Connection {
        Connection::over(TcpStream::connect(address).expect("the broker listens"))
    }

    /// Connects from `source`, which can be any address of 127.0.0.0/8.
    pub fn open_from(source: IpAddr, address: SocketAddr) -> Connection {
        let socket = unconnected_socket();
        bind(&socket, &SocketAddr::new(source, 0)).expect("an address of this machine");
        connect(&socket, &address).expect("the broker listens");
        Connection::over(socket.into())
    }

    /// Connects with a receive buffer of a fixed size (`SO_RCVBUF`).
    pub fn open_with_receive_buffer(address: SocketAddr, bytes: usize) -> Connection {
        let socket = unconnected_socket();
        // The handshake announces the window, so the size is set before it.
        sockopt::set_socket_recv_buffer_size(&socket, bytes).expect("a socket option");
        connect(&socket, &address).expect("the broker listens");
        Connection::over(socket.into())
    }

    fn over(stream: TcpStream) -> Connection {
        stream.set_nodelay(true).expect("a socket option");
        stream.set_read_timeout(Some(REPLY_MAX)).expect("a socket option");
        stream.set_write_timeout(Some(REPLY_MAX)).expect("a socket option");
        Connection { stream, tls: None, next_correlation: 1, kept: None }
    }

    /// Connects with TLS. The handshake takes place before the first bytes are sent.
    pub fn open_tls(address: SocketAddr, tls: ClientConnection) -> Connection {
        Connection { tls: Some(tls), ..Connection::open(address) }
    }

    /// Sends bytes unchanged. It is no error if the broker has already closed the connection; `receive` detects that.
    pub fn send_bytes(&mut self, bytes: &[u8]) {
        self.try_send_bytes(bytes).ok();
    }

    /// Like `send_bytes`, but fails if the broker closed the connection some time ago.
    pub fn try_send_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        if let Some(kept) = &mut self.kept {
            kept.extend(bytes);
            return Ok(());
        }
        match &mut self.tls {
            None => self.stream.write_all(bytes),
            Some(tls) => rustls::Stream::new(tls, &mut self.stream).write_all(bytes),
        }
    }

    fn read_exact(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        match &mut self.tls {
            None => self.stream.read_exact(buffer),
            Some(tls) => rustls::Stream::new(tls, &mut self.stream).read_exact(buffer),
        }
    }

    /// Sends a frame after its length.
    pub fn send_frame(&mut self, frame: &[u8]) {
        let length = u32::try_from(frame.len()).expect("a frame fits its length");
        self.send_bytes(&[&length.to_be_bytes(), frame].concat());
    }

    /// Sends a request with header version 1 (no tags) and returns its correlation id.
    pub fn send_request(&mut self, api_key: i16, version: i16, body: &[u8]) -> i32 {
        self.send_with_header(api_key, version, &[], body)
    }

    /// Sends a request with header version 2 (no tags) and returns its correlation id.
    pub fn send_flexible_request(&mut self, api_key: i16, version: i16, body: &[u8]) -> i32 {
        self.send_with_header(api_key, version, &[0], body)
    }

    fn send_with_header(&mut self, api_key: i16, version: i16, tags: &[u8], body: &[u8]) -> i32 {
        let correlation = self.next_correlation;
        self.next_correlation += 1;
        let mut frame = Vec::new();
        frame.extend(api_key.to_be_bytes());
        frame.extend(version.to_be_bytes());
        frame.extend(correlation.to_be_bytes());
        string(&mut frame, "wire");
        frame.extend(tags);
        frame.extend(body);
        self.send_frame(&frame);
        correlation
    }

    /// Waits for a frame, or for the end of the connection.
    pub fn receive(&mut self) -> Reply {
        let mut length = [0; 4];
        if let Err(error) = self.read_exact(&mut length) {
            return closed(&error);
        }
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        match self.read_exact(&mut frame) {
            Ok(()) => Reply::Frame(frame),
            Err(error) => closed(&error),
        }
    }

    /// The next frame, if it arrives within `limit`; `None` if it does not or the connection is closed.
    pub fn receive_within(&mut self, limit: Duration) -> Option<Vec<u8>> {
        self.stream.set_read_timeout(Some(limit)).expect("a socket option");
        let mut length = [0; 4];
        let frame = self.read_exact(&mut length).is_ok().then(|| {
            let mut frame = vec![0; u32::from_be_bytes(length) as usize];
            self.read_exact(&mut frame).expect("the rest of a frame that has begun");
            frame
        });
        self.stream.set_read_timeout(Some(REPLY_MAX)).expect("a socket option");
        frame
    }

    /// Sends a request, and returns the body of its reply after the correlation id.
    pub fn call(&mut self, api_key: i16, version: i16, body: &[u8]) -> Vec<u8> {
        let correlation = self.send_request(api_key, version, body);
        let frame = self.receive().frame();
        assert_eq!(frame[..4], correlation.to_be_bytes(), "the reply's correlation id");
        frame[4..].to_vec()
    }

    /// Closes the sending side of the connection.
    pub fn finish_sending(&mut self) {
        // The broker may already have closed the connection.
        self.stream.shutdown(Shutdown::Write).ok();
    }

    /// The socket.
    pub fn stream(&mut self) -> &mut TcpStream {
        &mut self.stream
    }
}

fn closed(error: &io::Error) -> Reply {
    match error.kind() {
        io::ErrorKind::UnexpectedEof
        | io::ErrorKind::ConnectionReset
        | io::ErrorKind::ConnectionAborted
        | io::ErrorKind::BrokenPipe => Reply::Closed,
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
            TimedOut::raise("a reply or the end of the connection")
        }
        _ => panic!("neither a reply nor the end of the connection: {error}"),
    }
}

/// Appends a string in the format before the flexible versions, with a length of two bytes.
pub fn string(out: &mut Vec<u8>, text: &str) {
    out.extend(i16::try_from(text.len()).expect("a short string").to_be_bytes());
    out.extend(text.as_bytes());
}

impl Connection {
    /// Sends a typed request, and decodes its whole reply.
    pub fn ask<Q: Message, R: Message>(&mut self, request: &Q, version: i16) -> R {
        let correlation = self.send_typed(request, version);
        self.reply_to(correlation, version)
    }

    /// Sends a typed request and returns its correlation id.
    pub fn send_typed<Q: Message>(&mut self, request: &Q, version: i16) -> i32 {
        let api = api_of::<Q>();
        let body = request.encode(version).unwrap_or_else(|error| panic!("{} {version}: {error}", Q::NAME));
        self.send_body(api, version, &body)
    }

    /// Sends a body after the header of that version, and returns its correlation id.
    pub fn send_body(&mut self, api: ApiKey, version: i16, body: &[u8]) -> i32 {
        match api.request_header_version(version) {
            1 => self.send_request(api.code(), version, body),
            _ => self.send_flexible_request(api.code(), version, body),
        }
    }

    /// Sends typed requests by a single write, and returns their correlation ids.
    pub fn send_together<Q: Message>(&mut self, requests: impl Iterator<Item = Q>, version: i16) -> Vec<i32> {
        self.kept = Some(Vec::new());
        let asked = requests.map(|request| self.send_typed(&request, version)).collect();
        let together = self.kept.take().unwrap_or_default();
        self.send_bytes(&together);
        asked
    }

    /// Receives the reply with this correlation id, and decodes all of it.
    pub fn reply_to<R: Message>(&mut self, correlation: i32, version: i16) -> R {
        let mut reader = Reader::new(Bytes::from(self.receive().frame()));
        let header = ResponseHeader::read(&mut reader, api_of::<R>().response_header_version(version));
        assert_eq!(header.correlation_id, correlation, "{} {version}", R::NAME);
        let reply = R::read(&mut reader, version);
        reader.finish().unwrap_or_else(|error| panic!("{} {version}: {error}", R::NAME));
        reply
    }
}

fn api_of<M: Message>() -> ApiKey {
    M::KEY.and_then(ApiKey::from_i16).expect("a request or response has an API")
}

/// Without `CLOEXEC`, the brokers that other tests start would inherit the socket, which would count against their limit of open files.
fn unconnected_socket() -> OwnedFd {
    socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None).expect("a socket")
}
