//! Finds the coordinator of a group or of a transactional id, and sends it requests, with retries.

use std::fmt;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_protocol::wire::{Message, Str};

use crate::client::{Client, Route};
use crate::error::{Error, check};
use crate::message::{AnyJudged, AnyRequest, Judged};
use crate::retry::Retries;

/// One key per request; later versions can look up several.
const FIND_COORDINATOR_VERSIONS: (i16, i16) = (0, 3);

/// What a coordinator is responsible for. A plain string is a group's id.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Key<'a> {
    Group(&'a str),
    Transaction(&'a str),
}

impl<'a, T: AsRef<str> + ?Sized> From<&'a T> for Key<'a> {
    fn from(group: &'a T) -> Key<'a> {
        Key::Group(group.as_ref())
    }
}

impl Key<'_> {
    /// The key type and the key of FindCoordinator.
    fn parts(self) -> (i8, Str) {
        match self {
            Key::Group(group) => (0, Str::from(group)),
            Key::Transaction(id) => (1, Str::from(id)),
        }
    }
}

impl fmt::Display for Key<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Key::Group(group) => write!(f, "group {group}"),
            Key::Transaction(id) => write!(f, "transactional id {id:?}"),
        }
    }
}

/// Looks up the coordinator's broker id, without retries.
pub(crate) async fn find(client: &Client, key: impl Into<Key<'_>>) -> Result<i32, Error> {
    let key = key.into();
    let (key_type, name) = key.parts();
    let request = FindCoordinatorRequest { key: name, key_type, ..FindCoordinatorRequest::default() };
    let response: FindCoordinatorResponse =
        client.call(Route::Any, &request, FIND_COORDINATOR_VERSIONS).await?;
    check(response.error_code, |code| match key {
        Key::Group(group) => Error::group(group, code),
        Key::Transaction(_) => {
            // A cluster without transactions gives its reason here. Kafka may only repeat the code.
            let said =
                response.error_message.as_ref().filter(|said| !said.is_empty() && *said != code.name());
            Error::Refused { what: key.to_string(), code, message: said.map(ToString::to_string) }
        }
    })?;
    // The broker may have restarted at another address than the cached one.
    client.update_address(response.node_id, &response.host, response.port);
    client.coordinators().insert(key.parts(), response.node_id);
    Ok(response.node_id)
}

/// Whether the request has to be sent to another broker, or to the same one later.
pub(crate) fn is_coordinator_error(error: &Error) -> bool {
    error.is_connection()
        || matches!(
            error.code(),
            Some(
                ErrorCode::NotCoordinator
                    | ErrorCode::CoordinatorNotAvailable
                    | ErrorCode::CoordinatorLoadInProgress
                    | ErrorCode::LeaderNotAvailable
            )
        )
}

/// Retries for a request to a coordinator.
pub(crate) fn retries<'a, Q: Message>(key: impl Into<Key<'a>>, limit: Duration) -> Retries {
    Retries::new(format!("{} of {}", Q::NAME.trim_end_matches("Request"), key.into()), limit)
}

/// Sends a request to the key's coordinator until `judge` accepts the answer.
///
/// # Errors
/// The first error that is not retriable; `TimedOut`.
pub(crate) async fn ask<Q: Message + Sync, R: Message + Send>(
    client: &Client,
    key: impl Into<Key<'_>>,
    request: &Q,
    versions: (i16, i16),
    judge: impl Fn(&R) -> Result<(), Error> + Send,
) -> Result<R, Error> {
    let key = key.into();
    let mut retries = retries::<Q>(key, client.call_max());
    ask_within(client, key, &mut retries, request, versions, judge).await
}

/// Like `ask`, with the retries of the caller.
///
/// # Errors
/// The same as for `ask`.
pub(crate) async fn ask_within<Q: Message + Sync, R: Message + Send>(
    client: &Client,
    key: impl Into<Key<'_>>,
    retries: &mut Retries,
    request: &Q,
    versions: (i16, i16),
    judge: impl Fn(&R) -> Result<(), Error> + Send,
) -> Result<R, Error> {
    let mut judged = Judged { response: R::default(), judge };
    exchange(client, key.into(), retries, request, versions, &mut judged).await?;
    Ok(judged.response)
}

fn exchange<'a>(
    client: &'a Client,
    key: Key<'a>,
    retries: &'a mut Retries,
    request: &'a dyn AnyRequest,
    versions: (i16, i16),
    judged: &'a mut dyn AnyJudged,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let cached = key.parts();
        loop {
            let answer = retries.attempt(async {
                let known = client.coordinators().get(&cached).copied();
                let broker = match known {
                    Some(broker) => broker,
                    None => find(client, key).await?,
                };
                // Removed until the request has succeeded, so that a failed or cancelled one causes a new lookup.
                client.coordinators().remove(&cached);
                client.exchange(Route::Broker(broker), request, versions, judged.response()).await?;
                judged.judge()?;
                client.coordinators().insert(cached.clone(), broker);
                Ok(())
            });
            match answer.await {
                Ok(()) => return Ok(()),
                Err(error) => retries.pause(error).await?,
            }
        }
    })
}
