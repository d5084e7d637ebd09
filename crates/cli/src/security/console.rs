//! Finds what a broker's console leaves open to other machines.

use ottla_protocol::acl::Hosts;

use super::findings::{Finding, HTTP, Settings, Severity, is_local, items, protocol_of, value};

/// A trusted network with a shorter prefix is larger than any pool of proxies.
const PREFIX_BITS_MIN: u8 = 8;

pub fn findings(id: i32, settings: &Settings) -> Vec<Finding> {
    let listener = value(settings, "ottla.console.listener");
    let own_port = Some(value(settings, "ottla.console.http.listener")).filter(|address| !address.is_empty());
    let address = own_port.unwrap_or(value(settings, HTTP));
    let is_off = value(settings, "ottla.console.enable").eq_ignore_ascii_case("false");
    if is_off || listener.is_empty() || address.is_empty() || is_local(address) {
        return Vec::new();
    }
    let mut found = Vec::new();
    let mut say = |severity, what: &str, advice: &str| {
        let place = format!("broker {id}, console {address}");
        found.push(Finding { severity, place, what: what.to_owned(), advice: advice.to_owned() });
    };
    let proxies = || items(settings, "ottla.console.trusted.proxies").filter_map(Hosts::parse);
    let has_sign_on = !value(settings, "ottla.console.oidc.issuer.url").is_empty();
    if !protocol_of(settings, listener).starts_with("SASL") {
        let what = "every visitor acts as User:ANONYMOUS, without a login";
        say(Severity::Open, what, "specify a listener with SASL in ottla.console.listener");
    } else if !address.starts_with("https://") && (has_sign_on || proxies().next().is_some()) {
        let what = "session cookies, and any passwords and tokens, are not encrypted between the proxy and the broker";
        say(Severity::Note, what, "use https:// in ottla.console.http.listener, or restrict that network");
    }
    if proxies().any(|network| matches!(network, Hosts::Network { bits, .. } if bits < PREFIX_BITS_MIN)) {
        let what = "almost any machine counts as a proxy, so credentials are accepted over plain HTTP";
        say(Severity::Weak, what, "list only your proxies in ottla.console.trusted.proxies");
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_console_is_reported_only_if_other_machines_can_misuse_it() {
        let severities = |changes: &str| {
            let all = format!("ottla.http.listener=:9095 ottla.console.listener=SASL_SSL {changes}");
            let pairs = all.split_whitespace().filter_map(|pair| pair.split_once('='));
            let settings = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            Vec::from_iter(findings(1, &settings).into_iter().map(|finding| finding.severity))
        };
        for (changes, expected) in [
            ("", &[][..]),
            ("ottla.console.listener=PLAINTEXT", &[Severity::Open]),
            ("ottla.console.listener=PLAINTEXT ottla.console.http.listener=127.0.0.1:8080", &[]),
            ("ottla.console.oidc.issuer.url=https://idp.example", &[Severity::Note]),
            ("ottla.console.trusted.proxies=10.0.0.0/8 ottla.console.http.listener=https://:8443", &[]),
            ("ottla.console.trusted.proxies=0.0.0.0/0", &[Severity::Note, Severity::Weak]),
        ] {
            assert_eq!(severities(changes), expected, "{changes}");
        }
    }
}
