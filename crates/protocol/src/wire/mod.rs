//! Primitive types of the wire. [`Reader`] and [`Writer`] have a flag for the compact forms, so that generated code needs one line
//! per field. Both keep their first error, instead of returning an error per field.

mod reader;
mod str;
mod subject;
mod tags;
mod writer;

pub use reader::{DecodeError, Reader};
pub use str::Str;
pub use subject::{ResponseError, Subject};
pub use tags::{Tags, UnknownTag};
pub use writer::{EncodeError, Encoded, Splice, Writer};

use bytes::Bytes;

/// An array that needs no allocation for up to four elements, such as the replicas of a partition.
pub type ShortArray<T> = smallvec::SmallVec<T, 4>;

/// The interface of every generated message and record.
pub trait Message: Sized + Default {
    /// Kafka's name, for example `ProduceRequest`.
    const NAME: &'static str;
    /// API key of a request or response, or type of a record, if it has one.
    const KEY: Option<i16>;
    /// First and last version.
    const VERSIONS: (i16, i16);
    /// First version with compact lengths and tagged fields, if any.
    const FLEXIBLE_SINCE: Option<i16>;

    /// Reads a message in `version`, which must be within [`Self::VERSIONS`]. The reader keeps the first error; after one, the
    /// returned message is meaningless.
    fn read(r: &mut Reader, version: i16) -> Self;
    /// Writes the message in `version`, which must be within [`Self::VERSIONS`]. The writer keeps the first error.
    fn write(&self, w: &mut Writer, version: i16);
    /// Calls `f` with each error code of a response, including 0. Other messages have none.
    fn error_codes(&self, f: &mut dyn FnMut(i16)) {
        let _nothing_to_visit = f;
    }
    /// Calls `f` with each error of a response. `subject` is that of the request, to which the response adds what it names itself.
    fn errors<'a>(&'a self, subject: Subject<'a>, f: &mut dyn FnMut(ResponseError<'a>)) {
        let _nothing_to_visit = (subject, f);
    }
    /// The group and the transactional id that a request as a whole is about.
    fn subject(&self) -> Subject<'_> {
        Subject::default()
    }
    /// How long the receiver of a response has to pause because of a quota; 0 for messages without that field.
    fn throttle_time_ms(&self) -> i32 {
        0
    }
    /// Whether a response says that its request has had no effect. Only those to changes that can be made once have that field: after
    /// a retry of CreateTopics, it tells whether TOPIC_ALREADY_EXISTS can be due to the first attempt.
    fn changed_nothing(&self) -> bool {
        false
    }
    /// Sets that field, if the message has it.
    fn set_changed_nothing(&mut self) {}

    /// Decodes a whole buffer, which must end with the message.
    ///
    /// # Errors
    /// The reader's first error, or bytes left over.
    fn decode(bytes: Bytes, version: i16) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let out = <Self as Message>::read(&mut r, version);
        r.finish()?;
        Ok(out)
    }

    /// Encodes the message into a new buffer.
    ///
    /// # Errors
    /// The writer's first error.
    fn encode(&self, version: i16) -> Result<Bytes, EncodeError> {
        let mut w = Writer::new();
        <Self as Message>::write(self, &mut w, version);
        w.finish_bytes()
    }
}

/// The record batches of one partition inside Produce and Fetch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Records {
    /// Null on the wire.
    #[default]
    Null,
    /// A slice of the frame, or bytes to send.
    Bytes(Bytes),
    /// This many bytes are spliced in while the reply is sent; the writer records the place. Never the result of decoding.
    Spliced(u32),
}

impl Records {
    /// Size on the wire, without the length prefix.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        match self {
            Self::Null => 0,
            Self::Bytes(b) => b.len(),
            Self::Spliced(n) => *n as usize,
        }
    }

    /// The bytes, if they are in memory; `None` for null and spliced records.
    #[must_use]
    pub fn as_bytes(&self) -> Option<&Bytes> {
        match self {
            Self::Bytes(b) => Some(b),
            Self::Null | Self::Spliced(_) => None,
        }
    }
}
