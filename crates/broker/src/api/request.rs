//! The ways from a received request to its handler. All of them decode it, check the client's rights, and encode the response.

use std::sync::Arc;

use ottla_cluster::controller::OFFSETS_TOPIC;
use ottla_cluster::groups::Client;
use ottla_cluster::image::MetadataImage;
use ottla_coordinator::{ErrorResponse, LeaderRequest};
use ottla_process::audit::{Change, ClientIdentity};
use ottla_protocol::generated::ApiKey;
use ottla_protocol::wire::{Message, Reader, Str};
use ottla_transport::server::{ClientKey, ConnectionInfo, Reply};

use crate::admission::quotas::Meter;
use crate::api::call::Call;
use crate::api::guard::{Guarded, Verdict};
use crate::api::reasons::remember_refused;
use crate::api::state::State;
use crate::handler_response::HandlerResponse;
use crate::membership::controller_client::ControllerClient;
use crate::shards;

/// Why [`RawRequest::check_not_stale`] closes a connection.
pub(crate) const STALE: &str = "this broker is isolated, and its metadata is out of date";

/// The way from a request to its API's handler.
pub(crate) type Serve = fn(RawRequest<'_>) -> Result<Reply, String>;

/// What a handler gets beside its request.
#[derive(Clone)]
pub(crate) struct Context {
    pub state: Arc<State>,
    pub connection: Arc<ConnectionInfo>,
    pub version: i16,
    /// `None` if no quota applies.
    pub meter: Option<Arc<Meter>>,
}

impl Context {
    /// The controller, which is asked on the client's behalf.
    pub(crate) fn controller(&self) -> ControllerClient {
        self.state.controller.on_behalf_of(ClientIdentity::of(&self.connection))
    }

    pub(crate) fn client(&self) -> ClientKey {
        self.connection.client()
    }
}

/// A received request that is not decoded yet. An error closes its connection.
pub(crate) struct RawRequest<'a> {
    pub state: &'a Arc<State>,
    pub call: Call,
    pub connection: &'a Arc<ConnectionInfo>,
    pub client_id: Option<&'a Str>,
    pub reader: Reader,
}

impl RawRequest<'_> {
    /// Checks the client's rights and has `handle` answer the authorized part of the request. Used for all requests but ApiVersions, those
    /// of a login, Produce, Fetch, and those that only brokers send.
    pub(crate) fn respond<Q: Guarded>(
        self,
        handle: impl FnOnce(&Context, Q) -> HandlerResponse<Q::Response>,
    ) -> Result<Reply, String> {
        let (image, context) = (self.state.image(), self.context());
        self.respond_as_of(&image, |request| handle(&context, request))
    }

    /// [`RawRequest::respond`] with the access rights of `image`.
    pub(crate) fn respond_as_of<Q: Guarded>(
        self,
        image: &Arc<MetadataImage>,
        handle: impl FnOnce(Q) -> HandlerResponse<Q::Response>,
    ) -> Result<Reply, String> {
        let Self { state, mut call, connection, reader, .. } = self;
        let mut request: Q = decode(reader, call.version)?;
        request.normalize(call.version);
        call.set_subject(request.about());
        let access = state.authorization.access(connection, call.key, call.rights, || image.clone());
        let verdict = access.map_or(Verdict::Allowed, |access| request.guard(&access, call.version));
        let rest = match verdict {
            Verdict::Refused(response) => return Ok(call.reply(&response)),
            Verdict::PartlyAllowed(rest) => Some(rest),
            Verdict::Allowed => None,
        };
        let changes = request.changes().map(|all| Change::new(ClientIdentity::of(connection), call.key, all));
        let answered = handle(request);
        if rest.is_none() && changes.is_none() {
            return Ok(call.answer(answered));
        }
        Ok(call.answer(answered.map(|mut response| {
            if let Some(change) = changes {
                change.tell(&response);
            }
            if let Some(rest) = rest {
                rest(&mut response);
            }
            response
        })))
    }

    /// [`RawRequest::respond`] with a handler that answers immediately.
    pub(crate) fn now<Q: Guarded>(
        self,
        handle: impl FnOnce(&Context, &Q) -> Q::Response,
    ) -> Result<Reply, String> {
        self.respond(|context, request| HandlerResponse::Now(handle(context, &request)))
    }

    /// [`RawRequest::respond`] with a handler that returns a future.
    pub(crate) fn later<Q, F>(self, handle: impl FnOnce(Context, Q) -> F) -> Result<Reply, String>
    where
        Q: Guarded,
        F: Future<Output = Q::Response> + Send + 'static,
    {
        let (image, context) = (self.state.image(), self.context());
        self.respond_as_of(&image, |request| HandlerResponse::Later(Box::pin(handle(context, request))))
    }

    /// [`RawRequest::respond`] by the controller, when this broker has applied its decision.
    pub(crate) fn forward<Q>(self) -> Result<Reply, String>
    where
        Q: ErrorResponse + Guarded<Response = <Q as LeaderRequest>::Response>,
    {
        self.later(async |context, request: Q| context.controller().decide(&request).await)
    }

    /// [`RawRequest::respond`] with a handler that needs `__consumer_offsets`, which is created first. `handle` also gets the version.
    pub(crate) fn via_group<Q: Guarded + Send + 'static>(
        self,
        handle: impl FnOnce(&Arc<State>, &Client, Q, i16) -> HandlerResponse<Q::Response> + Send + 'static,
    ) -> Result<Reply, String> {
        let (state, connection, api, version) =
            (self.state, self.connection, self.call.key, self.call.version);
        let client = shards::client(self.client_id, self.connection);
        self.respond_as_of(&state.image(), |request| {
            with_internal_topic(state, connection, api, OFFSETS_TOPIC, move |state| {
                handle(state, &client, request, version)
            })
        })
    }

    /// Fails if this broker is isolated and other brokers have taken over: its outdated metadata would send clients back to it forever.
    /// Closing the connection makes them try another broker. If no other broker responds at all, they may be dead, and clients can still
    /// read here. `is_taken_over` says that of the roles which the response would name.
    pub(crate) fn check_not_stale(&self, is_taken_over: fn(&State) -> bool) -> Result<(), String> {
        if self.state.controller.is_isolated() && is_taken_over(self.state) {
            Err(STALE.to_owned())
        } else {
            Ok(())
        }
    }

    pub(crate) fn context(&self) -> Context {
        let (version, meter) = (self.call.version, self.call.meter.clone());
        Context { state: self.state.clone(), connection: self.connection.clone(), version, meter }
    }
}

/// Runs `handle` when the internal topic exists. The first request that needs it has it created.
pub(crate) fn with_internal_topic<T: Send + 'static>(
    state: &Arc<State>,
    connection: &Arc<ConnectionInfo>,
    api: ApiKey,
    topic: &'static str,
    handle: impl FnOnce(&Arc<State>) -> HandlerResponse<T> + Send + 'static,
) -> HandlerResponse<T> {
    if state.image().topic_by_name(topic).is_some() {
        return handle(state);
    }
    let (state, connection) = (state.clone(), connection.clone());
    HandlerResponse::Later(Box::pin(async move {
        // If it cannot be created, the handler does not find it, and responds with COORDINATOR_NOT_AVAILABLE.
        let results = state.controller.auto_create(vec![topic.into()], &state.config.fixed).await;
        remember_refused(&state, &connection, api, &results);
        handle(&state).ready().await
    }))
}

/// Decodes a request. Like Kafka, it ignores bytes behind the request: librdkafka (at least up to 2.16) sends three of them in a flexible
/// Metadata request for all topics.
pub(crate) fn decode<T: Message>(mut reader: Reader, version: i16) -> Result<T, String> {
    let request = T::read(&mut reader, version);
    match reader.check() {
        Ok(()) => Ok(request),
        Err(error) => Err(format!("invalid {} request, version {version}: {error}", T::NAME)),
    }
}
