//! Requests to the HTTP listener of a node.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

const REPLY_MAX: Duration = Duration::from_secs(5);

/// Sends GET for `path` to a port of this machine; returns status and body.
///
/// # Errors
/// When there is no answer, or it is not HTTP.
pub fn get(port: u16, path: &str) -> io::Result<(u16, String)> {
    send(port, "GET", path, "")
}

/// [`get`] with any method, and JSON or nothing as the body.
///
/// # Errors
/// As that.
pub fn send(port: u16, method: &str, path: &str, body: &str) -> io::Result<(u16, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(REPLY_MAX))?;
    let content = format!("Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(
        format!("{method} {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n{content}").as_bytes(),
    )?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply)?;
    let parts = || {
        let (head, body) = reply.split_once("\r\n\r\n")?;
        Some((head.strip_prefix("HTTP/1.1 ")?.get(..3)?.parse().ok()?, body.to_owned()))
    };
    parts().ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "this is not HTTP"))
}
