//! The address for HTTP where the user has chosen none. It gives way to a listener on its port, which many compose files have.

use ottla_cluster::config::keys::broker;

use super::addresses::{endpoints, value};
use super::{Image, is_default};
use crate::config::listeners::{is_any, is_local_host};
use crate::config::notices::Notice;
use crate::config::{Source, StaticSettings};

const KEY: &str = broker::OTTLA_HTTP_LISTENER.name;
/// Our images' addresses, of which the first free one counts. They go before a file, since the health check may not read that.
const OF_IMAGE: &str = "OTTLA_IMAGE_HTTP_LISTENERS";
/// What follows the key's default outside of our images.
const SPARE: &str = "127.0.0.1:9195";

pub(super) fn translate(image: &Image, settings: &mut StaticSettings) {
    let (set, of_image) = (settings.get(KEY).cloned(), image.get(OF_IMAGE));
    let (list, source) = match (of_image, &set) {
        (_, Some(set)) if !is_default(&set.source) && !matches!(set.source, Source::File { .. }) => return,
        (Some(variable), _) => (variable.value.to_owned(), variable.source()),
        (None, None) => (format!("{},{SPARE}", value(settings, KEY)), Source::Default),
        (None, Some(_)) => return,
    };
    let addresses: Vec<&str> = list.split(',').map(str::trim).collect();
    let (first, listeners) = (addresses[0], value(settings, broker::LISTENERS.name));
    let is_encrypted = set.as_ref().is_some_and(|set| set.value.trim().starts_with("https://"));
    let is_asked_for = set.is_some_and(|set| port(&set.value) == port(first));
    let mut free = addresses.iter().copied().filter(|address| holder(&listeners, address).is_none());
    let address = if is_asked_for { first } else { free.next().unwrap_or(first) };
    if let Some(listener) = holder(&listeners, first).filter(|_| address != first) {
        settings.note(Notice::HttpMoved { listener: listener.to_owned(), address: address.to_owned() });
    } else if of_image.is_none() {
        return;
    }
    // The image chooses the address, but never turns TLS off.
    let scheme = if is_encrypted { "https://" } else { "" };
    settings.set(KEY, &format!("{scheme}{address}"), source);
    if of_image.is_some() {
        settings.spare_http_listeners = free.filter(|spare| *spare != address).map(str::to_owned).collect();
    }
}

fn port(address: &str) -> Option<&str> {
    address.rsplit_once(':').map(|(_, port)| port)
}

/// The name of the listener beside which the address cannot be bound.
fn holder<'a>(listeners: &'a str, address: &str) -> Option<&'a str> {
    let (host, port) = address.rsplit_once(':')?;
    let overlaps =
        |other: &str| is_any(host) || other.is_empty() || is_local_host(other.trim_matches(['[', ']']));
    let mut all = endpoints(listeners).into_iter();
    all.find(|(_, other_host, other_port)| *other_port == port && overlaps(other_host)).map(|(name, ..)| name)
}
