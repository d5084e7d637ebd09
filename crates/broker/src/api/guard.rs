//! Enforces the access rights of a request's client: parts that are not allowed are removed before the handler sees the request, and get
//! Kafka's error in the handler's response.

use std::sync::Arc;

use ottla_broker_clients::security::authorization::Access;
pub(crate) use ottla_broker_clients::security::authorization::refusal;
pub(crate) use ottla_broker_records::api::verdict::{Verdict, take_out};
use ottla_cluster::acl::ResourceType;
use ottla_protocol::wire::{Message, Subject};

/// A request that requires access rights.
pub(crate) trait Guarded: Message + 'static {
    /// The type of its response.
    type Response: Message + Send + 'static;

    /// Converts the fields of older versions into those of the newest one, before anything else reads the request.
    fn normalize(&mut self, _version: i16) {}

    /// What errors concern if the response does not say.
    fn about(&self) -> Subject<'_> {
        self.subject()
    }

    /// Removes what the client may not do.
    fn guard(&mut self, access: &Arc<Access>, version: i16) -> Verdict<Self::Response>;
}

/// The code of [`refusal`].
#[must_use]
pub(crate) const fn code(kind: ResourceType) -> i16 {
    refusal(kind).0.code()
}

/// The text of [`refusal`].
#[must_use]
pub(crate) fn text(kind: ResourceType) -> Option<ottla_protocol::wire::Str> {
    Some(ottla_protocol::wire::Str::from_static(refusal(kind).1))
}
