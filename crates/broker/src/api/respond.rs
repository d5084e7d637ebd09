//! The ways from a received request to its handler. All of them decode it, check the client's rights, and encode the response.

use std::sync::Arc;

use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_coordination::shards::{self, Host, Shards};
use ottla_broker_records::api::reasons::remember_refused;
use ottla_broker_records::api::request::{Context, RawRequest, decode};
use ottla_broker_records::api::state::State;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::topic_name::OFFSETS_TOPIC;
use ottla_coordinator::{ErrorResponse, LeaderRequest};
use ottla_groups::Client;
use ottla_protocol::generated::ApiKey;
use ottla_transport::server::{ConnectionInfo, Reply};

use crate::api::guard::{Guarded, Verdict};

/// Extends [`RawRequest`] for the APIs that have a guard. It is a trait because that type belongs to the record path, which has no guards.
pub(crate) trait Respond {
    /// Checks the client's rights and has `handle` answer the authorized part of the request. Used for all requests but ApiVersions, those
    /// of a login, Produce, Fetch, and those that only brokers send.
    fn respond<Q: Guarded>(
        self,
        handle: impl FnOnce(&Context, Q) -> HandlerResponse<Q::Response>,
    ) -> Result<Reply, String>;

    /// [`Respond::respond`] with the access rights of `image`.
    /// `amend` is called after the guard has added the denied part to the response.
    fn respond_as_of<Q: Guarded>(
        self,
        image: &Arc<MetadataImage>,
        handle: impl FnOnce(Q) -> HandlerResponse<Q::Response>,
        amend: impl FnOnce(&mut Q::Response) + Send + 'static,
    ) -> Result<Reply, String>;

    /// [`Respond::respond`] with a handler that answers immediately.
    fn now<Q: Guarded>(self, handle: impl FnOnce(&Context, &Q) -> Q::Response) -> Result<Reply, String>;

    /// [`Respond::respond`] with a handler that returns a future.
    fn later<Q, F>(self, handle: impl FnOnce(Context, Q) -> F) -> Result<Reply, String>
    where
        Q: Guarded,
        F: Future<Output = Q::Response> + Send + 'static;

    /// [`Respond::respond`] by the controller, when this broker has applied its decision.
    fn forward<Q>(self) -> Result<Reply, String>
    where
        Q: ErrorResponse + Guarded<Response = <Q as LeaderRequest>::Response>;

    /// [`Respond::respond`] with a handler that needs `__consumer_offsets`, which is created first. `handle` also gets the version.
    fn via_group<Q: Guarded + Send + 'static>(
        self,
        handle: impl FnOnce(&Arc<State>, &Client, Q, i16) -> HandlerResponse<Q::Response> + Send + 'static,
    ) -> Result<Reply, String>;

    /// [`Respond::via_group`] with a handler that only reads: see [`with_standing`].
    fn read_group<Q: Guarded + Send + 'static>(
        self,
        handle: impl FnOnce(&Arc<State>, &Client, Q, i16) -> HandlerResponse<Q::Response> + Send + 'static,
    ) -> Result<Reply, String>;
}

impl Respond for RawRequest<'_> {
    fn respond<Q: Guarded>(
        self,
        handle: impl FnOnce(&Context, Q) -> HandlerResponse<Q::Response>,
    ) -> Result<Reply, String> {
        let (image, context) = (self.state.image(), self.context());
        self.respond_as_of(&image, |request| handle(&context, request), |_| ())
    }

    fn respond_as_of<Q: Guarded>(
        self,
        image: &Arc<MetadataImage>,
        handle: impl FnOnce(Q) -> HandlerResponse<Q::Response>,
        amend: impl FnOnce(&mut Q::Response) + Send + 'static,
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
        let changes = call.audit(&request);
        let answered = handle(request);
        if rest.is_none() && changes.is_none() {
            return Ok(call.answer(answered));
        }
        Ok(call.answer(answered.map(|mut response| {
            if let Some(change) = changes {
                change.answered(&response);
            }
            if let Some(rest) = rest {
                rest(&mut response);
                amend(&mut response);
            }
            response
        })))
    }

    fn now<Q: Guarded>(self, handle: impl FnOnce(&Context, &Q) -> Q::Response) -> Result<Reply, String> {
        self.respond(|context, request| HandlerResponse::Now(handle(context, &request)))
    }

    fn later<Q, F>(self, handle: impl FnOnce(Context, Q) -> F) -> Result<Reply, String>
    where
        Q: Guarded,
        F: Future<Output = Q::Response> + Send + 'static,
    {
        let (image, context) = (self.state.image(), self.context());
        let handle = |request| HandlerResponse::Later(Box::pin(handle(context, request)));
        self.respond_as_of(&image, handle, |_| ())
    }

    fn forward<Q>(self) -> Result<Reply, String>
    where
        Q: ErrorResponse + Guarded<Response = <Q as LeaderRequest>::Response>,
    {
        self.later(async |context, request: Q| context.controller().decide(&request).await)
    }

    fn via_group<Q: Guarded + Send + 'static>(
        self,
        handle: impl FnOnce(&Arc<State>, &Client, Q, i16) -> HandlerResponse<Q::Response> + Send + 'static,
    ) -> Result<Reply, String> {
        let (state, connection, api, version) =
            (self.state, self.connection, self.call.key, self.call.version);
        let client = shards::client(self.client_id, self.connection);
        let handle = |request| {
            with_internal_topic(state, connection, api, OFFSETS_TOPIC, move |state| {
                handle(state, &client, request, version)
            })
        };
        self.respond_as_of(&state.image(), handle, |_| ())
    }

    fn read_group<Q: Guarded + Send + 'static>(
        self,
        handle: impl FnOnce(&Arc<State>, &Client, Q, i16) -> HandlerResponse<Q::Response> + Send + 'static,
    ) -> Result<Reply, String> {
        self.via_group(|state, client, request, version| {
            let client = client.clone();
            with_standing(state, &state.groups, move |state| handle(state, &client, request, version))
        })
    }
}

/// Runs `read` when this broker knows whether it still has these shards, so that a replaced coordinator returns no outdated state.
pub(crate) fn with_standing<H: Host, T: Send + 'static>(
    state: &Arc<State>,
    shards: &Arc<Shards<H>>,
    read: impl FnOnce(&Arc<State>) -> HandlerResponse<T> + Send + 'static,
) -> HandlerResponse<T> {
    if !shards.is_standing_in_doubt(&state.controller) {
        return read(state);
    }
    let (state, shards) = (state.clone(), shards.clone());
    HandlerResponse::Held(Box::pin(async move {
        shards.await_standing(&state.controller).await;
        read(&state).ready().await
    }))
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
