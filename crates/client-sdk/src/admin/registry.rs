//! Calls the schema registry in the brokers, using Ottla's own API CallRegistry (key 1017). Kafka's brokers do not have it.

use bytes::Bytes;
use ottla_protocol::generated::call_registry::{CallRegistryRequest, CallRegistryResponse};
use ottla_protocol::wire::Str;

use super::Admin;
use crate::error::{Error, check};

const CALL_REGISTRY_VERSIONS: (i16, i16) = (0, 0);

/// What the schema registry has answered.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RegistryResponse {
    /// As in HTTP. 501 if the registry is off.
    pub status: u16,
    /// As in HTTP: JSON, with `error_code` and `message` in a refusal.
    pub body: Bytes,
}

impl Admin {
    /// Sends a request of the schema registry's REST API to a broker, with this client's rights. `path` includes the query and is
    /// percent-encoded; `body` is JSON or empty. A request whose answer is lost is sent again.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if the broker has no such API, and errors that keep it from answering. A refusal by the registry is no error.
    pub async fn call_registry(
        &self,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> Result<RegistryResponse, Error> {
        let request = CallRegistryRequest {
            method: method.into(),
            path: path.into(),
            body: Bytes::copy_from_slice(body),
            ..Default::default()
        };
        let judge = |response: &CallRegistryResponse| {
            let message = response.error_message.as_ref().map(Str::to_string);
            check(response.error_code, |code| Error::Refused {
                what: "CallRegistry".to_owned(),
                code,
                message,
            })
        };
        let response = self.ask_controller(&request, CALL_REGISTRY_VERSIONS, judge).await?;
        Ok(RegistryResponse { status: response.status.cast_unsigned(), body: response.body })
    }
}
