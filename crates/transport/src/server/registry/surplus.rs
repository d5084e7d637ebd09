//! If all places are taken and one client has more than half of them, connections of others are admitted nevertheless, and that
//! client loses some of its own. A budget that refuses would not do: a place is taken before the login tells whose it is.

use super::{Command, ConnectionControl, State};
use crate::limits::UNAUTHENTICATED_PLACES_PART;
use crate::server::ClientKey;
use crate::server::memory::ConnectionClass;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The connections that one client has beyond half of the places; the default if no client has that many.
#[derive(Default)]
pub(super) struct Surplus {
    client: Option<ClientKey>,
    /// The next one to be closed is last: the one that has been idle longest. Those that wait for the service are closed after all others.
    connections: Vec<Arc<ConnectionControl>>,
}

impl Surplus {
    /// Determines it for this number of places, and the connections that have them.
    fn of<'a>(connections: impl Iterator<Item = &'a Arc<ConnectionControl>>, places: usize) -> Surplus {
        let mut by_client: HashMap<ClientKey, Vec<&Arc<ConnectionControl>>> = HashMap::new();
        for control in connections {
            by_client.entry(control.info.client()).or_default().push(control);
        }
        let half = places.div_ceil(2);
        let most = by_client.into_iter().max_by_key(|(_, own)| own.len());
        let Some((client, mut own)) = most.filter(|(_, own)| own.len() > half) else {
            return Surplus::default();
        };
        own.sort_by_cached_key(|control| {
            let active_at_ms = control.active_at_ms.load(Ordering::Relaxed);
            Reverse((control.waits.load(Ordering::Relaxed), active_at_ms, control.info.id()))
        });
        Surplus { client: Some(client), connections: own.into_iter().skip(half).cloned().collect() }
    }

    fn pop(&mut self) -> Option<Arc<ConnectionControl>> {
        let is_open =
            |control: &Arc<ConnectionControl>| control.command() == Command::Run && !control.info.is_over();
        std::iter::from_fn(|| self.connections.pop()).find(is_open)
    }
}

/// Whether it is a client's connection to this listener, or to any for `None`.
fn is_client_on(control: &ConnectionControl, listener: Option<&str>) -> bool {
    control.class == ConnectionClass::Clients && listener.is_none_or(|name| control.info.listener() == name)
}

impl State {
    /// The number of places that a listener has, or all together have, and the number of connections.
    pub(super) fn places(&self, listener: Option<&str>) -> (Option<usize>, usize) {
        let Some(name) = listener else { return (self.limits.total_max, self.connections.len()) };
        let places = self.limits.listeners.get(name).and_then(|own| own.total_max);
        (places, self.per_listener.get(name).copied().unwrap_or(0))
    }

    /// Whether a connection from `ip` may come although all these places are taken: another client has too many, and few
    /// connections have yet to log in.
    pub(super) fn may_exceed(&mut self, listener: Option<&str>, places: usize, ip: IpAddr) -> bool {
        let surplus = self.surplus(listener, places);
        !surplus.connections.is_empty()
            && surplus.client != Some(ClientKey::at(ip))
            && self.unauthenticated_on(listener) <= places / UNAUTHENTICATED_PLACES_PART
    }

    /// The connection that has to be closed, if any, now that the client of `newcomer` is known. This is the newcomer itself if its
    /// client is the one with more than half: otherwise a client that keeps connecting would lose one connection after the other.
    /// It is also the newcomer if several have come for one place, and another took it.
    pub(super) fn one_too_many(
        &mut self,
        newcomer: &Arc<ConnectionControl>,
    ) -> Option<Arc<ConnectionControl>> {
        let (listener, places) = [Some(newcomer.info.listener()), None].into_iter().find_map(|listener| {
            let (places, open) = self.places(listener);
            let places = places.filter(|places| open > *places)?;
            // Connections that have yet to log in take no place from clients that have.
            (open.saturating_sub(self.unauthenticated_on(listener)) > places).then_some((listener, places))
        })?;
        let surplus = self.surplus(listener, places);
        let other = if surplus.client == Some(newcomer.info.client()) { None } else { surplus.pop() };
        other.or_else(|| Some(newcomer.clone()))
    }

    /// Number of connections that have yet to log in, or to complete a handshake.
    fn unauthenticated_on(&self, listener: Option<&str>) -> usize {
        let unauthenticated = self.unauthenticated.values().filter(|control| control.is_unauthenticated());
        unauthenticated.filter(|control| is_client_on(control, listener)).count()
    }

    fn surplus(&mut self, listener: Option<&str>, places: usize) -> &mut Surplus {
        let connections = &self.connections;
        self.surplus.entry(listener.map(str::to_owned)).or_insert_with(|| {
            let is_known = |control: &&Arc<ConnectionControl>| {
                !control.is_unauthenticated() && control.command() == Command::Run
            };
            let known = connections.values().filter(is_known);
            Surplus::of(known.filter(|control| is_client_on(control, listener)), places)
        })
    }
}
