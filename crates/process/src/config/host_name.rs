//! The name of this machine, for listeners without a host.

use std::net::{IpAddr, ToSocketAddrs as _};
use std::sync::LazyLock;

use super::listeners::is_local_host;

/// Looked up once: a name server may take long, and what a node advertises must not change when its listeners are read again.
static CANONICAL: LazyLock<String> = LazyLock::new(|| {
    let addresses =
        |name: &str| (name, 0).to_socket_addrs().into_iter().flatten().map(|it| it.ip()).collect();
    canonical(&plain(), addresses, |address| dns_lookup::lookup_addr(&address).ok())
});

/// The canonical host name. That is `localhost` where `/etc/hosts` lists the machine's name for 127.0.0.1: if the name is
/// `for_other_machines`, which would look for it on their own, they get the plain name instead.
pub fn own(for_other_machines: bool) -> String {
    let is_local = || is_local_host(&CANONICAL) || CANONICAL.starts_with("localhost.");
    if for_other_machines && is_local() { plain() } else { CANONICAL.clone() }
}

fn plain() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// As Java's `getLocalHost().getCanonicalHostName()`: the name of the machine's first address if that name leads back to it, otherwise the
/// address. A machine without an address keeps its name, which clients may know; Kafka does not start there.
fn canonical(
    name: &str,
    addresses_of: impl Fn(&str) -> Vec<IpAddr>,
    name_of: impl Fn(IpAddr) -> Option<String>,
) -> String {
    let Some(address) = addresses_of(name).into_iter().min_by_key(IpAddr::is_ipv6) else {
        return name.to_owned();
    };
    name_of(address)
        .filter(|name| addresses_of(name).contains(&address))
        .unwrap_or_else(|| address.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_canonical_name_is_that_of_the_first_address() {
        let addresses = |name: &str| {
            let known: &[&str] = match name {
                "db7" | "db7.example.org" => &["2001:db8::7", "192.0.2.7"],
                "nameless" => &["192.0.2.8"],
                "renamed" => &["192.0.2.9"],
                _ => &[],
            };
            known.iter().map(|address| address.parse().unwrap()).collect()
        };
        let name = |address: IpAddr| match address.to_string().as_str() {
            "192.0.2.7" | "192.0.2.9" => Some("db7.example.org".to_owned()),
            _ => None,
        };
        let found = ["db7", "nameless", "renamed", "unknown"].map(|own| canonical(own, addresses, name));
        assert_eq!(found, ["db7.example.org", "192.0.2.8", "192.0.2.9", "unknown"]);
    }
}
