//! Decides who may read the names of topics and groups at `/metrics`.
//!
//! The Describe permission on the cluster grants all of them, whatever the ACLs of single topics and groups say: it already allows to list
//! them with DescribeLogDirs and ListGroups. The decision uses the metadata that the broker has, however old it is, since the metrics
//! matter most while the quorum is lost.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use axum::http::StatusCode;
use ottla_broker_clients::admission::work_queues::WorkQueue;
use ottla_broker_clients::observations::recent::cut;
use ottla_broker_node::config::BrokerConfig;
use ottla_broker_records::api::state::State;
use ottla_broker_services::security::authentication::HttpRefusal;
use ottla_cluster::acl::Operation;
use ottla_cluster::config::keys::broker::OTTLA_HTTP_LISTENER;
use ottla_process::http::{HttpServer, Scraper, ScraperRefusal};
use ottla_protocol::generated::ApiKey;
use ottla_transport::server::ConnectionInfo;

struct Scrapers {
    state: Weak<State>,
    address: SocketAddr,
    /// Turns to hash passwords.
    logins: WorkQueue,
}

/// Makes `http` accept the credentials of this broker's users.
pub(crate) fn connect(http: &HttpServer, state: &Arc<State>) {
    let scrapers =
        Scrapers { state: Arc::downgrade(state), address: http.address(), logins: WorkQueue::new(1) };
    let scrapers = Arc::new(scrapers);
    http.check_scrapers(move |scraper| scrapers.clone().check(scraper));
}

impl Scrapers {
    async fn check(self: Arc<Self>, scraper: Scraper) -> Result<(), ScraperRefusal> {
        let refusal = |status, reason: &str| ScraperRefusal { status, reason: reason.to_owned() };
        let Some(state) = self.state.upgrade() else {
            return Err(refusal(StatusCode::SERVICE_UNAVAILABLE, "the broker is stopping"));
        };
        // The id is that of no connection of Kafka's protocol.
        let connection = ConnectionInfo::new(0, scraper.peer, self.address, OTTLA_HTTP_LISTENER.name.into());
        connection.set_client_id(cut(&scraper.user_agent));
        if lacks_encryption(&state.config, &scraper) {
            let reason = "this cluster uses TLS, so credentials are not accepted over plain HTTP from another machine; use https:// in \
                          ottla.http.listener";
            state.authorization.audit.login_refused(&connection, None, "HTTP", reason);
            return Err(refusal(StatusCode::FORBIDDEN, reason));
        }
        let (image, preferred) = (state.image(), &state.config.registry.security.name);
        let login = state.authentication.log_in_scraper(
            &connection,
            preferred,
            &scraper.authorization,
            &image,
            &self.logins,
        );
        let client = login.await.map_err(|why| {
            let status = match why {
                HttpRefusal::Missing | HttpRefusal::Password | HttpRefusal::Token(_) => {
                    StatusCode::UNAUTHORIZED
                }
                HttpRefusal::Busy(_) => StatusCode::TOO_MANY_REQUESTS,
            };
            refusal(status, &why.to_string())
        })?;
        let is_listed = state.config.metrics_principals.iter().any(|listed| {
            *listed == client.principal || client.groups.iter().any(|group| group == listed.as_str())
        });
        if is_listed
            || state.authorization.may_on_cluster(
                &client,
                Operation::Describe,
                ApiKey::DescribeCluster,
                &image,
            )
        {
            return Ok(());
        }
        let reason = format!(
            "{} requires the Describe permission on the cluster, or an entry in ottla.metrics.principals",
            client.principal
        );
        Err(refusal(StatusCode::FORBIDDEN, &client.explain_denial(reason)))
    }
}

/// Whether the credentials have crossed the network unencrypted, although those of the cluster's clients do not.
fn lacks_encryption(config: &BrokerConfig, scraper: &Scraper) -> bool {
    let address = scraper.peer.ip().to_canonical();
    let is_private = scraper.is_encrypted || address.is_loopback() || config.console.trusts(address);
    config.registry.security.protocol.is_encrypted() && !is_private
}

#[cfg(test)]
mod tests {
    use ottla_broker_node::config::StaticSettings;

    use super::*;

    #[test]
    fn a_cluster_with_tls_takes_no_credentials_over_plain_http_from_other_machines() {
        const TLS: &str = "listeners=SSL://:1 security.inter.broker.protocol=SSL ssl.keystore.location=/k";
        for (settings, peer, is_encrypted, is_refused) in [
            (TLS, "192.0.2.1:1", false, true),
            (TLS, "192.0.2.1:1", true, false),
            (TLS, "192.0.2.7:1", false, false),
            (TLS, "127.0.0.1:1", false, false),
            ("", "192.0.2.1:1", false, false),
        ] {
            let all = format!("{settings} ottla.console.trusted.proxies=192.0.2.7");
            let all: Vec<String> = all.split_whitespace().map(str::to_owned).collect();
            let config =
                BrokerConfig::from_settings(StaticSettings::gather(None, [], &all).unwrap()).unwrap();
            let (authorization, user_agent) = Default::default();
            let scraper = Scraper { peer: peer.parse().unwrap(), is_encrypted, authorization, user_agent };
            assert_eq!(lacks_encryption(&config, &scraper), is_refused, "{settings} {peer}");
        }
    }
}
