//! How a request reaches the registry, and what its answer means.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::generated::call_registry::{CallRegistryRequest, CallRegistryResponse};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::{RegistryError, Remote};
use crate::internals::DedicatedConnection;
use crate::{Client, Error};

/// For each broker, when all are asked in turn.
const CONNECT_MAX: Duration = Duration::from_secs(3);
/// What a broker answers whose registry is off.
const OFF: u16 = 501;
const UNSUPPORTED: &str = "this cluster has no schema registry of its own: name one with --registry URL";
const NOWHERE: &str = "this cluster's schema registry is off: set ottla.registry.listener=HOST:PORT on its brokers, \
    or name another registry with --registry URL";

/// Before the second and the third round over a registry's servers.
const PAUSES: &[Duration] = &[Duration::from_millis(100), Duration::from_millis(400)];

/// The ways to one registry, which are tried in turn.
#[derive(Clone)]
pub(super) struct Ways {
    all: Arc<[Way]>,
    pauses: &'static [Duration],
}

impl Ways {
    pub(super) fn once(way: Way) -> Ways {
        Ways { all: [way].into(), pauses: &[] }
    }

    pub(super) fn retrying(all: Arc<[Way]>) -> Ways {
        Ways { all, pauses: PAUSES }
    }

    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        method: &'static str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, RegistryError> {
        let (mut index, mut pauses) = (0, self.pauses.iter());
        loop {
            let error = match self.all[index].ask(method, path, body).await {
                Err(error) if error.is_retriable() => error,
                answer => return answer,
            };
            index = (index + 1) % self.all.len();
            if index == 0 {
                sleep(*pauses.next().ok_or(error)?).await;
            }
        }
    }
}

pub(super) enum Way {
    Cluster(Client),
    Http(Box<Remote>),
}

#[derive(Deserialize)]
struct Refusal {
    error_code: i32,
    message: String,
}

impl Way {
    async fn ask<T: DeserializeOwned>(
        &self,
        method: &'static str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, RegistryError> {
        let answer = self.call(method, path, body).await?;
        let answer = if answer.is_empty() { b"null" } else { &answer[..] };
        let strange = |_| format!("{} does not answer as a schema registry does", self.name());
        serde_json::from_slice(answer).map_err(strange).map_err(RegistryError::Unreachable)
    }

    fn name(&self) -> String {
        match self {
            Way::Cluster(_) => "the cluster's registry".to_owned(),
            Way::Http(remote) => format!("the registry at {remote}"),
        }
    }

    /// Returns the body of a successful response.
    fn call<'a>(
        &'a self,
        method: &'static str,
        path: &'a str,
        body: Option<&'a Value>,
    ) -> BoxFuture<'a, Result<Vec<u8>, RegistryError>> {
        Box::pin(async move {
            let body = body.map(Value::to_string);
            let (status, answer) = match self {
                Way::Cluster(client) => call_cluster(client, method, path, body.unwrap_or_default()).await?,
                Way::Http(remote) => remote.call(method, path, body).await?,
            };
            // Other bodies are not shown: a proxy's page may repeat the request's secrets.
            let (code, message) = match (status, serde_json::from_slice(&answer)) {
                (200..300, _) => return Ok(answer),
                (401, _) => (401, format!("{} wants a login, or does not accept this one", self.name())),
                (_, Ok(Refusal { error_code, message })) if error_code != 404 => (error_code, message),
                (404, _) => (404, format!("{} answers 404: check its URL, with the path", self.name())),
                (_, _) => (status.into(), format!("{} answers {status}", self.name())),
            };
            Err(RegistryError::Refused { status, code, message })
        })
    }
}

async fn call_cluster(
    client: &Client,
    method: &str,
    path: &str,
    body: String,
) -> Result<(u16, Vec<u8>), RegistryError> {
    let admin = client.admin();
    match admin.call_registry(method, path, body.as_bytes()).await {
        Ok(response) if response.status != OFF => return Ok((response.status, response.body.into())),
        Ok(_) => {}
        Err(Error::Unsupported { .. }) => return Err(RegistryError::Absent(UNSUPPORTED.to_owned())),
        Err(error) => return Err(error.into()),
    }
    // Until the first schema is registered, only brokers with a listener answer.
    let request = CallRegistryRequest {
        method: method.into(),
        path: path.into(),
        body: body.into(),
        ..Default::default()
    };
    for broker in admin.describe_cluster().await?.brokers {
        let Ok(Ok(connection)) = timeout(CONNECT_MAX, DedicatedConnection::open(client, broker.id)).await
        else {
            continue;
        };
        let Ok(version) = connection.version::<CallRegistryRequest>((0, 0)) else { continue };
        let response: CallRegistryResponse = connection.send(&request, version, &[]).await?.await?;
        let status = response.status.cast_unsigned();
        if response.error_code == 0 && status != OFF {
            return Ok((status, response.body.into()));
        }
    }
    Err(RegistryError::Absent(NOWHERE.to_owned()))
}
