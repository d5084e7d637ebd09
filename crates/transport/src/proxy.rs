//! The proxy that the environment names for a request, by curl's rules. Each library of HTTP has others.

use std::net::IpAddr;

/// What the variables for proxies say.
#[derive(Clone, Default)]
pub struct Proxies {
    /// The URL of the proxy for `http:`.
    pub http: Option<String>,
    /// The URL of the proxy for `https:`.
    pub https: Option<String>,
    /// The list of `NO_PROXY`.
    pub exceptions: String,
}

impl Proxies {
    /// Those of this process.
    #[must_use]
    pub fn from_env() -> Proxies {
        Proxies::from_variables(|name| std::env::var(name).ok())
    }

    /// A name in lower case comes before that in upper case, and an empty variable is not set.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Proxies {
        let either = |name: &str| {
            let values = [variable(name), variable(&name.to_ascii_uppercase())];
            values.into_iter().flatten().map(|value| value.trim().to_owned()).find(|value| !value.is_empty())
        };
        Proxies {
            http: either("http_proxy").or_else(|| either("all_proxy")),
            https: either("https_proxy").or_else(|| either("all_proxy")),
            exceptions: either("no_proxy").unwrap_or_default(),
        }
    }

    /// Whether a host, as a URL has it, is reached without a proxy. Names are not resolved for that.
    #[must_use]
    pub fn is_exempt(&self, host: &str) -> bool {
        let host = host.trim_matches(['[', ']']);
        self.exceptions.split([',', ' ', '\t']).any(|entry| match host.parse() {
            _ if entry == "*" => true,
            Ok(address) => is_in_network(address, entry) == Some(true),
            Err(_) => is_in_domain(host, entry),
        })
    }
}

/// Leaves out the URLs, which may contain passwords.
impl std::fmt::Debug for Proxies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Proxies").field("exceptions", &self.exceptions).finish_non_exhaustive()
    }
}

/// `None` if the entry is no address or network of that family.
fn is_in_network(address: IpAddr, entry: &str) -> Option<bool> {
    let (network, prefix) = entry.split_once('/').unzip();
    let (difference, bits) = match (address, network.unwrap_or(entry).trim_matches(['[', ']']).parse().ok()?)
    {
        (IpAddr::V4(one), IpAddr::V4(other)) => (u128::from(one.to_bits() ^ other.to_bits()), 32_u32),
        (IpAddr::V6(one), IpAddr::V6(other)) => (one.to_bits() ^ other.to_bits(), 128),
        _ => return None,
    };
    let free_bits = bits.checked_sub(prefix.map_or(Ok(bits), str::parse).ok()?)?;
    Some(difference.checked_shr(free_bits).unwrap_or(0) == 0)
}

/// `*.DOMAIN` matches nothing in curl, but many write it.
fn is_in_domain(host: &str, entry: &str) -> bool {
    let domain = entry.strip_prefix("*.").unwrap_or(entry).trim_matches('.').to_ascii_lowercase();
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    !domain.is_empty()
        && host.strip_suffix(&domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_is_read_as_curl_reads_it() {
        for (exceptions, exempt, others) in [
            ("", "", "a.test 10.0.0.1"),
            ("*", "a.test 10.0.0.1 [::1]", ""),
            ("a.test", "a.test s3.a.test A.Test a.test.", "ba.test a.test.b test"),
            (".A.test.", "a.test s3.a.test", "ba.test"),
            ("*.a.test", "s3.a.test", "ba.test"),
            (",a.test , b.test c.test,.", "a.test b.test c.test", "d.test"),
            ("10.0.0.1,0.2", "10.0.0.1", "10.0.0.11 110.0.0.1 10.0.0.2"),
            ("10.16.0.0/12", "10.16.0.1 10.31.255.255", "10.32.0.0 a.test [::1]"),
            ("10.0.0.0/33,10.0.0.0/x", "", "10.0.0.0"),
            ("::1,fd00::/8,[fe80::1]", "[::1] [0:0::1] [fd12::1] [fe80::1]", "[::2] 0.0.0.1"),
            ("::/0", "[fd12::1]", "10.0.0.1"),
        ] {
            let proxies = Proxies { exceptions: exceptions.to_owned(), ..Proxies::default() };
            let hosts = exempt.split_whitespace().chain(others.split_whitespace());
            let found: Vec<_> = hosts.filter(|host| proxies.is_exempt(host)).collect();
            assert_eq!(found.join(" "), exempt, "{exceptions}");
        }
    }

    #[test]
    fn lower_case_and_the_scheme_come_first() {
        let set = [
            ("no_proxy", "a"),
            ("NO_PROXY", "b"),
            ("https_proxy", ""),
            ("HTTPS_PROXY", "c"),
            ("ALL_PROXY", "d"),
        ];
        let found = Proxies::from_variables(|name| Some(set.iter().find(|it| it.0 == name)?.1.to_owned()));
        assert_eq!(
            (&*found.exceptions, found.https.as_deref(), found.http.as_deref()),
            ("a", Some("c"), Some("d"))
        );
    }
}
