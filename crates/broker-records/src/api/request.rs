//! A received request, as its handler gets it.

use std::sync::Arc;

use ottla_broker_clients::admission::quotas::Meter;
use ottla_broker_node::membership::controller_client::ControllerClient;
use ottla_process::audit::{Changes, ClientIdentity, PendingChange};
use ottla_protocol::generated::ApiKey;
use ottla_protocol::wire::{Message, Reader, Str};
use ottla_transport::server::{ClientKey, ConnectionInfo, Reply};

use crate::api::call::Call;
use crate::api::state::State;

/// Why [`RawRequest::check_not_stale`] closes a connection.
pub const STALE: &str = "this broker is isolated, and its metadata may be out of date";

/// The way from a request to its API's handler.
pub type Serve = fn(RawRequest<'_>) -> Result<Reply, String>;

/// What a handler gets beside its request.
#[derive(Clone)]
pub struct Context {
    pub state: Arc<State>,
    pub connection: Arc<ConnectionInfo>,
    pub version: i16,
    /// `None` if no quota applies.
    pub meter: Option<Arc<Meter>>,
}

impl Context {
    /// The controller, which is asked on the client's behalf.
    pub fn controller(&self) -> ControllerClient {
        self.state.controller.on_behalf_of(ClientIdentity::of(&self.connection))
    }

    /// Begins the audit of a request's side effect. It is aggregated, since clients retry such requests on their own.
    pub fn audit(&self, api: ApiKey, changes: Changes) -> PendingChange {
        let Self { state, connection, .. } = self;
        PendingChange::new(&state.authorization.audit, ClientIdentity::of(connection), api, changes)
            .aggregated(connection.id())
    }

    pub fn client(&self) -> ClientKey {
        self.connection.client()
    }
}

/// A received request that is not decoded yet. An error closes its connection.
pub struct RawRequest<'a> {
    pub state: &'a Arc<State>,
    pub call: Call,
    pub connection: &'a Arc<ConnectionInfo>,
    pub client_id: Option<&'a Str>,
    pub reader: Reader,
}

impl RawRequest<'_> {
    /// Fails if this broker is isolated and other brokers have taken over: its outdated metadata would send clients back to it forever.
    /// Closing the connection makes them try another broker. If no other broker responds at all, they may be dead, and clients can still
    /// read here. `is_taken_over` says that of the roles which the response would name.
    pub fn check_not_stale(&self, is_taken_over: fn(&State) -> bool) -> Result<(), String> {
        let controller = &self.state.controller;
        if controller.is_isolated() && (controller.is_replaced() || is_taken_over(self.state)) {
            Err(STALE.to_owned())
        } else {
            Ok(())
        }
    }

    pub fn context(&self) -> Context {
        let (version, meter) = (self.call.version, self.call.meter.clone());
        Context { state: self.state.clone(), connection: self.connection.clone(), version, meter }
    }
}

/// Decodes a request. Like Kafka, it ignores bytes behind the request: librdkafka (at least up to 2.16) sends three of them in a flexible
/// Metadata request for all topics.
pub fn decode<T: Message>(mut reader: Reader, version: i16) -> Result<T, String> {
    let request = T::read(&mut reader, version);
    match reader.check() {
        Ok(()) => Ok(request),
        Err(error) => Err(format!("invalid {} request, version {version}: {error}", T::NAME)),
    }
}
