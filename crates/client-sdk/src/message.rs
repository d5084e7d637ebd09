//! Requests and responses as trait objects, so that connections, time limits and retries are compiled once and not for each API.
//!
//! A request cannot be encoded in advance: its version depends on the connection, which may change with each attempt.

use ottla_protocol::generated::ApiKey;
use ottla_protocol::wire::{Message, Reader, Writer};

use crate::error::Error;

/// A request of any API.
pub(crate) trait AnyRequest: Sync {
    fn name(&self) -> &'static str;
    fn api_key(&self) -> ApiKey;
    fn write_to(&self, writer: &mut Writer, version: i16);
}

impl<Q: Message + Sync> AnyRequest for Q {
    fn name(&self) -> &'static str {
        Q::NAME
    }

    fn api_key(&self) -> ApiKey {
        api_key::<Q>()
    }

    fn write_to(&self, writer: &mut Writer, version: i16) {
        self.write(writer, version);
    }
}

pub(crate) fn api_key<Q: Message>() -> ApiKey {
    Q::KEY.and_then(ApiKey::from_i16).expect("only requests are sent")
}

/// A response of any API. The caller provides an empty one, which the broker's answer overwrites.
pub(crate) trait AnyResponse: Send {
    fn name(&self) -> &'static str;
    fn read_from(&mut self, reader: &mut Reader, version: i16);
    fn throttle_time_ms(&self) -> i32;
    fn changed_nothing(&self) -> bool;
}

impl<R: Message + Send> AnyResponse for R {
    fn name(&self) -> &'static str {
        R::NAME
    }

    fn read_from(&mut self, reader: &mut Reader, version: i16) {
        *self = R::read(reader, version);
    }

    fn throttle_time_ms(&self) -> i32 {
        Message::throttle_time_ms(self)
    }

    fn changed_nothing(&self) -> bool {
        Message::changed_nothing(self)
    }
}

/// A response, and the function that decides whether it is accepted.
pub(crate) struct Judged<R, J> {
    pub response: R,
    pub judge: J,
}

/// A [`Judged`] response of any API.
pub(crate) trait AnyJudged: Send {
    fn response(&mut self) -> &mut dyn AnyResponse;
    fn judge(&self) -> Result<(), Error>;
}

impl<R: AnyResponse, J: Fn(&R) -> Result<(), Error> + Send> AnyJudged for Judged<R, J> {
    fn response(&mut self) -> &mut dyn AnyResponse {
        &mut self.response
    }

    fn judge(&self) -> Result<(), Error> {
        (self.judge)(&self.response)
    }
}
