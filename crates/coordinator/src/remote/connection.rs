//! A connection to one coordinator at a time, made on demand.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_cluster::links::LinkFault;
use ottla_protocol::generated::{ApiKey, ResponseHeader};
use ottla_protocol::wire::{DecodeError, Message, Reader};
use ottla_transport::client::{Client, ClientOptions, ExpectedNode, PendingResponse};
use tokio::sync::Mutex;

use super::RemoteOptions;
use crate::limits::{CONNECT_MS_MAX, UNACKNOWLEDGED_MAX};
use crate::links::LinkError;

/// Why there is no response.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    /// The request was not sent, and has had no effect.
    #[error("{0}")]
    Unsent(LinkError),
    /// The request may have been processed.
    #[error("{0}")]
    Unanswered(LinkError),
}

/// A connection with concurrent users.
#[derive(Debug)]
pub(super) struct SharedConnection {
    options: RemoteOptions,
    /// Locked while connecting, so that concurrent users share the new connection.
    client: Mutex<Option<(String, Arc<Client>)>>,
}

impl SharedConnection {
    pub(super) fn new(options: RemoteOptions) -> Self {
        Self { options, client: Mutex::new(None) }
    }

    /// Sends an encoded request in version 0 to `node` at `address` and waits for the response, until `given_up` returns a reason to stop.
    pub(super) async fn call<R: Message>(
        &self,
        address: &str,
        node: ExpectedNode,
        api_key: ApiKey,
        body: &[u8],
        given_up: impl Future<Output = &'static str>,
    ) -> Result<R, CallError> {
        let mut given_up = pin!(async { LinkError::new(LinkFault::Timeout, given_up.await) });
        let client = tokio::select! {
            biased;
            // This includes waiting for another user who is connecting.
            client = self.client(address, node) => client.map_err(CallError::Unsent)?,
            why = &mut given_up => return Err(CallError::Unsent(why)),
        };
        let answered = async {
            let pending = client.send(api_key, 0, body).await;
            // An incomplete request cannot have been processed.
            let pending = pending.map_err(|error| CallError::Unsent(error.into()))?;
            let frame = pending.await.map_err(|error| CallError::Unanswered(error.into()))?;
            decode(frame, api_key)
                .map_err(|error| CallError::Unanswered(LinkError::new(LinkFault::Rejected, error)))
        };
        let answered = tokio::select! {
            biased;
            answered = answered => answered,
            why = given_up => Err(CallError::Unanswered(why)),
        };
        if answered.is_err() {
            self.close(&client).await;
        }
        answered
    }

    async fn client(&self, address: &str, node: ExpectedNode) -> Result<Arc<Client>, LinkError> {
        let mut kept = self.client.lock().await;
        if let Some((to, client)) = &*kept
            && to == address
            && client.closed().is_none()
        {
            return Ok(client.clone());
        }
        *kept = None;
        let client = Arc::new(connect(address, node, &self.options, None).await?);
        *kept = Some((address.to_owned(), client.clone()));
        Ok(client)
    }

    /// Waits until the present connection has ended, or forever when there is none.
    pub(super) async fn ended(&self) {
        let client = self.client.lock().await.as_ref().map(|(_, client)| client.clone());
        let Some(client) = client else { return std::future::pending().await };
        client.ended().await;
        self.close(&client).await;
    }

    /// Drops a connection after an error. Others that wait on it still get their responses.
    async fn close(&self, client: &Arc<Client>) {
        let mut kept = self.client.lock().await;
        if kept.as_ref().is_some_and(|(_, kept)| Arc::ptr_eq(kept, client)) {
            *kept = None;
        }
    }
}

/// Connects with a timeout.
pub(super) async fn connect(
    address: &str,
    node: ExpectedNode,
    options: &RemoteOptions,
    silence_max: Option<Duration>,
) -> Result<Client, LinkError> {
    let client_options = ClientOptions {
        client_id: Some(options.client_id.clone()),
        network: options.network.clone(),
        node: Some(node),
        connect_max: Duration::from_millis(CONNECT_MS_MAX),
        // Callers have their own deadlines.
        request_max: Duration::from_secs(3600),
        silence_max,
        unacknowledged_max: Some(UNACKNOWLEDGED_MAX),
        ..ClientOptions::default()
    };
    Client::connect_with(address, client_options.with(&options.credentials)).await.map_err(LinkError::from)
}

/// A response that has not arrived yet.
pub(super) type Pending = PendingResponse;

/// Decodes the response to a request of version 0.
pub(super) fn decode<R: Message>(frame: Bytes, api_key: ApiKey) -> Result<R, DecodeError> {
    let mut reader = Reader::new(frame);
    let _number = ResponseHeader::read(&mut reader, api_key.response_header_version(0));
    let message = R::read(&mut reader, 0);
    reader.finish()?;
    Ok(message)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_connection_that_has_ended_is_made_anew() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let connection = SharedConnection::new(RemoteOptions::new(Vec::new(), "test".to_owned()));
        let client = || connection.client(&address, ExpectedNode::coordinator(None, None));
        for _ in 0..2 {
            let first = client().await.unwrap();
            assert!(Arc::ptr_eq(&first, &client().await.unwrap()));
            drop(listener.accept().await.unwrap());
            first.ended().await;
            assert!(client().await.unwrap().closed().is_none());
            drop(listener.accept().await.unwrap());
            connection.ended().await;
            assert!(connection.client.lock().await.is_none(), "its end is told once");
        }
    }
}
