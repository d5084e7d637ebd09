//! Whether the addresses that brokers advertise lead to them from here. Clients use the bootstrap address only to learn
//! of these.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::Result;
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_admin::error::without_advice;
use ottla_admin::reach::PROBES_MAX;
use ottla_client_sdk::{Broker, ClientOptions, Error};

use super::check::{Check, Status, Step};
use super::connection::{self, Reached, host_of};
use crate::failure::UNREACHABLE;

/// A check for each broker that `bootstrap` names.
///
/// # Errors
/// Files of certificates that cannot be used.
pub async fn check(options: &ClientOptions, bootstrap: &Reached, limit: Duration) -> Result<Vec<Check>> {
    if bootstrap.cluster.brokers.is_empty() {
        let check = Step::Advertised
            .at(&bootstrap.address)
            .failed(UNREACHABLE, "the cluster's metadata lists no brokers");
        return Ok(vec![check.remedy(
            "all brokers are starting, are fenced or lack this listener; `ottla cluster` shows which are fenced",
        )]);
    }
    let checks =
        bootstrap.cluster.brokers.iter().map(|broker| check_broker(options, bootstrap, broker, limit));
    Ok(stream::iter(checks).buffered(PROBES_MAX).try_collect().await?)
}

async fn check_broker(
    options: &ClientOptions,
    bootstrap: &Reached,
    broker: &Broker,
    limit: Duration,
) -> Result<Check, Error> {
    let (id, address) = (broker.id, broker.address());
    let step = Check { broker: Some(id), ..Step::Advertised.at(&address) };
    let told = format!("broker {id} advertises {address}");
    let (checks, reached) = connection::check(options, &address, limit).await?;
    let Some(reached) = reached else {
        let failed = checks.into_iter().find(|check| check.status == Status::Failed).expect("one has failed");
        let check = step.failed(failed.exit_code, format!("{told}, which cannot be used from here"));
        let check = failed.evidence.into_iter().fold(check.evidence(failed.text), Check::evidence);
        return Ok(match failed.step {
            // A broker may well be there, and lack only the certificate or the user.
            Step::Tls | Step::Login => Check { remedy: failed.remedy, ..check },
            step => check.remedy(remedy(&bootstrap.address, &address, step == Step::Name)),
        });
    };
    let misled = |text: &str| {
        let check = step.clone().failed(UNREACHABLE, format!("{told}, where {text}"));
        check.remedy(remedy(&bootstrap.address, &address, false))
    };
    if reached.cluster.id != bootstrap.cluster.id {
        return Ok(misled("another cluster answers")
            .evidence(bootstrap.identity())
            .evidence(reached.identity()));
    }
    let twin = bootstrap.cluster.brokers.iter().find(|other| other.id != id && other.address() == address);
    let is_node = match &bootstrap.cluster.id {
        Some(cluster) => Some(reached.probe.is_node(cluster, id).await),
        None => None,
    };
    let own_address = "give each broker an address of its own in advertised.listeners: a load balancer or a \
                       published port must lead to exactly that broker";
    Ok(match (is_node, twin) {
        (Some(Ok(true)), _) => step.ok(format!("{told}, and answers there")),
        (Some(Ok(false)), _) => misled("another broker of the cluster answers").remedy(own_address),
        (_, Some(twin)) => misled(&format!("clients also look for broker {}", twin.id)).remedy(own_address),
        (None | Some(Err(Error::Unsupported { .. })), None) => {
            step.ok(format!("{told}, where the same cluster answers; the broker does not report its id"))
        }
        (Some(Err(error)), None) => step
            .warning(format!(
                "{told}, where the same cluster answers, but the broker's id could not be verified"
            ))
            .evidence(without_advice(&error)),
    })
}

/// The likely mistake, if `advertised` does not lead to its broker although `bootstrap` leads to the cluster.
fn remedy(bootstrap: &str, advertised: &str, is_unknown: bool) -> String {
    let (near, far) = (host_of(bootstrap), host_of(advertised));
    let is_local = |host: &str| {
        host.eq_ignore_ascii_case("localhost")
            || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified())
    };
    let cause = if is_unknown {
        format!(
            "{far} may be the name of a container or a service, which resolves only inside its own network"
        )
    } else if is_local(far) && !is_local(near) {
        format!("to a client, {far} is its own machine or container, not the broker's")
    } else if far == near || is_local(far) {
        "the broker may be down, or advertise the port inside of its container instead of the published one"
            .to_owned()
    } else {
        format!("the broker may be down, or {far} may only be reachable inside of its network")
    };
    format!(
        "{cause}: set the broker's advertised.listeners (in a container KAFKA_ADVERTISED_LISTENERS) to the address at \
         which clients reach it, as this one has reached {bootstrap}; clients in different networks need a listener each"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_mistakes_with_containers_are_told_apart() {
        let cases = [
            ("localhost:9092", "kafka:9092", true, "kafka may be the name of a container"),
            ("kafka:9092", "localhost:9092", false, "localhost is its own machine"),
            ("db1:9092", "[::1]:9092", false, "::1 is its own machine"),
            ("127.0.0.1:29092", "localhost:9092", false, "instead of the published one"),
            ("db1:29092", "db1:9092", false, "instead of the published one"),
            ("localhost:9092", "172.17.0.2:9092", false, "172.17.0.2 may only be reachable inside"),
        ];
        for (bootstrap, advertised, is_unknown, expected) in cases {
            let said = remedy(bootstrap, advertised, is_unknown);
            assert!(said.contains(expected), "{said}");
        }
    }
}
