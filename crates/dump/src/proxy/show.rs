//! Shows the events of a proxy.

use std::io::{self, BufWriter};
use std::time::Duration;

use super::{Event, Events};
use crate::file::FrameWriter;
use crate::frame::Direction;
use crate::printer::Printer;
use crate::session::Sessions;

/// How long events are collected before they are shown. Showing each one immediately would take processor time from
/// client and broker during a round trip, and cost the proxy a wake-up per event.
const GATHER: Duration = Duration::from_millis(20);

const ENCRYPTED_CLIENT: &str = "a client uses TLS, so its connection is forwarded without being decoded; give the proxy a certificate with \
    --listen-certificate, or turn off TLS in the client";
const ENCRYPTED_BROKER: &str =
    "the broker responds with TLS; the proxy can decode its connections only with --tls or --ca FILE";

/// Shows the events of a proxy until they end; blocks. Flushes the output whenever there are no more events.
///
/// # Errors
/// Errors of the output, which also stop the proxy.
pub fn show(
    mut events: Events,
    mut sessions: Sessions,
    mut printer: Printer,
    mut recording: Option<FrameWriter<BufWriter<std::fs::File>>>,
) -> io::Result<()> {
    while let Some(first) = events.blocking_recv() {
        std::thread::sleep(GATHER);
        let mut next = Some(first);
        while let Some(event) = next {
            show_one(event, &mut sessions, &mut printer, &mut recording)?;
            next = events.try_recv().ok();
        }
        printer.flush()?;
        recording.as_mut().map_or(Ok(()), FrameWriter::flush)?;
    }
    Ok(())
}

fn show_one(
    event: Event,
    sessions: &mut Sessions,
    printer: &mut Printer,
    recording: &mut Option<FrameWriter<BufWriter<std::fs::File>>>,
) -> io::Result<()> {
    match event {
        Event::Opened { connection, client, upstream } => sessions.open(connection, client, upstream),
        Event::Frame { raw, permit } => {
            if let Some(recording) = recording {
                recording.write(&raw)?;
            }
            sessions.show(raw, printer)?;
            drop(permit);
        }
        Event::Unreadable { connection, direction, why } => {
            sessions.unreadable(connection, direction, &why, printer)?;
        }
        Event::Encrypted { connection, direction } => {
            if sessions.unreadable(connection, direction, "they are encrypted with TLS", printer)? {
                printer.omission(match direction {
                    Direction::Request => ENCRYPTED_CLIENT,
                    Direction::Response => ENCRYPTED_BROKER,
                });
            }
        }
        Event::Closed { connection, closing } => sessions.close(connection, Some(&closing), printer)?,
    }
    Ok(())
}
