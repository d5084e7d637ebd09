//! Names clients in the log whose protocol is too old. They only see an error code or a closed connection, and most of them try again
//! without saying why; usually one of their settings is the cause.

use std::collections::HashSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Instant;

use ottla_protocol::text::printable;
use ottla_transport::server::{ConnectionInfo, network};

use crate::limits::{OLD_CLIENT_ID_BYTES_MAX, OLD_CLIENTS_MAX, OLD_CLIENTS_PERIOD};

/// The clients that were named lately.
#[derive(Debug, Default)]
pub struct OldClients {
    /// Guards nothing else.
    period: Mutex<Option<Period>>,
}

#[derive(Debug)]
struct Period {
    began: Instant,
    /// At most `OLD_CLIENTS_MAX` addresses with client ids.
    named: HashSet<(IpAddr, String)>,
}

impl OldClients {
    /// Logs what the client has `sent`, and what to set, unless it or too many others were named lately.
    pub fn name(&self, connection: &ConnectionInfo, client_id: Option<&str>, sent: fmt::Arguments<'_>) {
        let client_id = client_id.unwrap_or_default();
        let client_id = &*printable(&client_id[..client_id.floor_char_boundary(OLD_CLIENT_ID_BYTES_MAX)]);
        let (peer, listener) = (connection.peer(), connection.listener());
        if self.is_due(network(peer.ip()), client_id, Instant::now()) {
            tracing::warn!(
                client_id,
                %peer,
                listener,
                "a client's protocol is too old: it sent {sent}. Set its Kafka version to 2.1.0 or later (Sarama: Config.Version; Telegraf: version, or kafka_version in an input; kafka-python: api_version; librdkafka: api.version.request=true), or upgrade its library"
            );
        }
    }

    fn is_due(&self, address: IpAddr, client_id: &str, now: Instant) -> bool {
        let mut period = self.period.lock().expect("no code panics while it holds the period");
        period.take_if(|period| now.duration_since(period.began) >= OLD_CLIENTS_PERIOD);
        let named = &mut period.get_or_insert_with(|| Period { began: now, named: HashSet::new() }).named;
        named.len() < OLD_CLIENTS_MAX && named.insert((address, client_id.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_is_named_once_in_a_period_and_only_so_many() {
        let (clients, now) = (OldClients::default(), Instant::now());
        let is_due = |host: u8, id: &str, at| clients.is_due(IpAddr::from([10, 0, 0, host]), id, at);
        assert!(is_due(1, "a", now) && is_due(2, "a", now) && is_due(1, "b", now) && !is_due(1, "a", now));
        let more = (0..1000).filter(|number| is_due(3, &number.to_string(), now)).count();
        assert_eq!(more, OLD_CLIENTS_MAX - 3);
        assert!(is_due(1, "a", now + OLD_CLIENTS_PERIOD));
    }
}
