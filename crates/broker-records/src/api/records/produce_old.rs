//! Produce 0 to 2: these versions are advertised because old librdkafka requires them before it uses record batches, and answered with
//! UNSUPPORTED_VERSION because their message formats are not served.

use ottla_broker_clients::observations::errors::Occurrence;
use ottla_protocol::generated::produce::ProduceRequest;
use ottla_protocol::generated::{ErrorCode, ResponseHeader};
use ottla_protocol::wire::{Reader, Records, Str, Subject, Writer};
use ottla_transport::server::{Reply, ReplyFrame};

use crate::api::call::Call;
use crate::limits::RESPONSE_ERRORS_MAX;

/// The message format of a newer request that has one of the old ones. A client uses one format, so its first partition shows it.
#[must_use]
pub(crate) fn old_format(request: &ProduceRequest) -> Option<u8> {
    /// The same in all formats.
    const MAGIC_POSITION: usize = 16;
    let Records::Bytes(bytes) = &request.topic_data.first()?.partition_data.first()?.records else {
        return None;
    };
    bytes.get(MAGIC_POSITION).copied().filter(|magic| *magic < 2)
}

/// Answers each partition of the request with UNSUPPORTED_VERSION.
///
/// # Errors
/// A request that cannot be read closes the connection.
pub fn handle(call: &Call, reader: &mut Reader) -> Result<Reply, String> {
    reader.set_flexible(false);
    let acks = reader.i16();
    let _timeout_ms = reader.i32();
    let topics: Vec<(Str, Vec<i32>)> = reader.array(6, |r| {
        let name = r.str();
        let partitions = r.array(8, |r| {
            let index = r.i32();
            r.nullable_bytes();
            index
        });
        (name, partitions)
    });
    reader.check().map_err(|error| format!("Produce version {}: {error}", call.version))?;
    let (name, reason) = (ErrorCode::UnsupportedVersion.name(), "Produce versions below 3 are not supported");
    for (topic, _) in topics.iter().take(RESPONSE_ERRORS_MAX) {
        let subject = Subject { topic, ..Subject::default() };
        call.state
            .errors
            .note(call.sender(), Occurrence { subject, ..Occurrence::new(Some(call.key), name, reason) });
    }
    if acks == 0 {
        return Ok(Reply::Close(reason.into()));
    }
    let mut writer = Writer::with_capacity(256);
    ResponseHeader { correlation_id: call.correlation_id(), ..Default::default() }.write(&mut writer, 0);
    writer.set_flexible(false);
    writer.array(&topics, |w, (name, partitions)| {
        w.str(name);
        w.array(partitions, |w, index| {
            w.i32(*index);
            w.i16(ErrorCode::UnsupportedVersion.code());
            w.i64(-1);
            if call.version >= 2 {
                w.i64(-1);
            }
        });
    });
    if call.version >= 1 {
        let throttle_time_ms = 0;
        writer.i32(throttle_time_ms);
    }
    call.count_error(ErrorCode::UnsupportedVersion);
    call.finish();
    let encoded = writer.finish_bytes().map_err(|error| error.to_string())?;
    Ok(Reply::Ready(ReplyFrame::new(encoded)))
}
