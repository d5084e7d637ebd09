//! Finds a broker whose metadata is current. A broker that is cut off from the controller cannot tell whether the others are down, so
//! it keeps describing ACLs, users, quotas and settings as it last knew them.

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ottla_protocol::generated::explain_broker::{ExplainBrokerRequest, ExplainBrokerResponse};
use tokio::time::timeout;

use crate::admin::explain_broker::EXPLAIN_BROKER_VERSIONS;
use crate::client::{Route, SILENCE_MAX};
use crate::{Broker, Client, Error};

/// Makes the client send its administrative requests to a broker that has applied all changes made before this call, and returns
/// that broker's address. `None` if no broker can confirm that. Kafka's brokers cannot check, and are trusted.
///
/// # Errors
/// When no broker responds to a request for metadata.
pub async fn prefer_current_broker(client: &Client) -> Result<Option<String>, Error> {
    let cluster = client.cluster();
    let controller = cluster.controller_id.and_then(|id| cluster.brokers.get(&id)).map(Broker::address);
    let first = client.preferred_address().or_else(|| client.connected_address()).or(controller);
    let mut found = match first.clone() {
        Some(address) => confirmed(client, address).await,
        None => None,
    };
    if found.is_none() {
        let others = client.known_addresses().into_iter().filter(|address| Some(address) != first.as_ref());
        let mut checks: FuturesUnordered<_> = others.map(|address| confirmed(client, address)).collect();
        while found.is_none()
            && let Some(checked) = checks.next().await
        {
            found = checked;
        }
    }
    if let Some(address) = &found {
        client.prefer_address(address.clone());
        // An Ottla broker names itself as the controller.
        client.refresh(&[], false, client.call_max()).await?;
    }
    Ok(found)
}

async fn confirmed(client: &Client, address: String) -> Option<String> {
    let request = ExplainBrokerRequest { check_metadata: true, ..Default::default() };
    let asked = async {
        let connection = client.connection_to(&address).await?;
        let route = Route::Over { connection: &connection, is_impatient: false };
        client.call::<ExplainBrokerResponse>(route, &request, EXPLAIN_BROKER_VERSIONS).await
    };
    let is_current = match timeout(SILENCE_MAX.min(client.call_max()), asked).await {
        Ok(Ok(response)) => !response.metadata_unconfirmed,
        Ok(Err(Error::Unsupported { .. })) => true,
        Ok(Err(_)) | Err(_) => false,
    };
    is_current.then_some(address)
}
