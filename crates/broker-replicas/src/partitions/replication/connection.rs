//! What all connections to other brokers have in common.

use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::generated::{ApiKey, ResponseHeader};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::{Message, Reader, Writer};
use ottla_transport::client::{AddressBook, Client, ClientError, ClientOptions, ExpectedNode};
use tokio::time::Instant;

use super::{Replication, Shared};

/// How long one attempt to connect to a broker may take.
const CONNECT_MAX: Duration = Duration::from_secs(3);
/// A connection is closed if the other host acknowledges no packet for this long.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(4);

impl Replication {
    /// The address at which a broker listens for other brokers, and the options with which this one connects there.
    pub fn way_to(
        &self,
        id: BrokerId,
        purpose: &str,
        request_max: Duration,
    ) -> Option<(String, ClientOptions)> {
        self.shared.way_to(id, purpose, request_max)
    }

    /// Keeps the addresses of all serving brokers known. Any of them may become a leader or follower at a time when its name does not
    /// resolve.
    pub(crate) fn refresh_addresses(&self) {
        let image = self.shared.image.borrow().clone();
        let others = image.brokers().filter(|broker| !broker.fenced && broker.id != self.shared.me);
        for endpoint in others.filter_map(|broker| broker.endpoint(&self.shared.listener)) {
            AddressBook::system().refresh(&endpoint.address());
        }
    }
}

impl Shared {
    pub(super) fn way_to(
        &self,
        id: BrokerId,
        purpose: &str,
        request_max: Duration,
    ) -> Option<(String, ClientOptions)> {
        let address = self.image.borrow().broker(id)?.endpoint(&self.listener)?.address();
        let cluster_id = self.observer.logs.opened_directories().next()?.meta().cluster_id.clone();
        let options = ClientOptions {
            client_id: Some(format!("broker-{}-{purpose}", self.me)),
            connect_max: self.config.request_max.min(CONNECT_MAX),
            request_max,
            unacknowledged_max: Some(UNACKNOWLEDGED_MAX),
            node: Some(ExpectedNode::broker(cluster_id, id.0)),
            ..ClientOptions::default()
        };
        Some((address, options.with(&self.credentials)))
    }
}

/// When to replace a connection: after half of its login's remaining lifetime, if that is limited.
pub fn renewal(client: &Client) -> Option<Instant> {
    let now = Instant::now();
    client.login_ends().map(|end| now + end.saturating_duration_since(now) / 2)
}

/// The body of a request for [`Client::send`].
pub fn encoded<T: Message>(message: &T, version: i16) -> Result<Bytes, ClientError> {
    let mut writer = Writer::new();
    message.write(&mut writer, version);
    writer.finish_bytes().map_err(|source| ClientError::Encode { message: T::NAME, version, source })
}

/// The response in a frame that [`Client::send`] has returned.
pub fn decoded<T: Message>(frame: Bytes, api: ApiKey, version: i16) -> Result<T, ClientError> {
    let mut reader = Reader::new(frame);
    let _header = ResponseHeader::read(&mut reader, api.response_header_version(version));
    let response = T::read(&mut reader, version);
    reader.check().map_err(|source| ClientError::Decode { message: T::NAME, version, source })?;
    Ok(response)
}
