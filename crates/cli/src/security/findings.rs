//! Finds what settings and access control entries leave open. Pure: they are passed in.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ottla_admin::audit;
use ottla_client_sdk::{Acl, Permission};
use ottla_protocol::acl::Hosts;
use serde::Serialize;

/// Something that is open.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    /// How serious it is.
    pub severity: Severity,
    /// Where: a broker, a listener, the cluster.
    pub place: String,
    /// What is open.
    pub what: String,
    /// What closes it.
    pub advice: String,
}

/// How serious a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Anyone who can reach it can use it.
    Open,
    /// Using it takes more than that, or reveals less.
    Weak,
    /// It may be intended.
    Note,
}

/// A broker's settings, by key.
pub type Settings = BTreeMap<String, String>;

/// An address that accepts connections.
struct Listener<'a> {
    /// The node and the address, for people.
    place: String,
    name: &'a str,
    protocol: &'a str,
    /// For brokers and coordinators, not for clients.
    is_for_nodes: bool,
}

/// What a broker's settings leave open: on the broker itself, and on the coordinators that it knows.
pub fn of_broker(id: i32, settings: &Settings) -> Vec<Finding> {
    let listeners = listeners(id, settings).into_iter().chain(coordinators(settings));
    let mut found: Vec<Finding> = listeners.flat_map(|listener| of_listener(&listener, settings)).collect();
    found.extend(of_registry(id, settings));
    found.extend(super::console::findings(id, settings));
    let mut say = |severity, place: String, what: &str, advice: &str| {
        found.push(Finding { severity, place, what: what.to_owned(), advice: advice.to_owned() });
    };
    if value(settings, "authorizer.class.name").is_empty() {
        let advice = "set authorizer.class.name and super.users, then `ottla acl add`";
        say(Severity::Open, format!("broker {id}"), "any client that can connect has full access", advice);
    } else if value(settings, "allow.everyone.if.no.acl.found").eq_ignore_ascii_case("true") {
        let what = "resources without ACLs are open to all clients";
        say(Severity::Open, format!("broker {id}"), what, "set allow.everyone.if.no.acl.found=false");
    }
    if value(settings, "super.users").split(';').any(|user| user.trim() == "User:ANONYMOUS") {
        let what = "unauthenticated clients have full access (super.users has User:ANONYMOUS)";
        say(
            Severity::Weak,
            format!("broker {id}"),
            what,
            "configure authentication between brokers, and remove User:ANONYMOUS",
        );
    }
    let nodes = value(settings, "ottla.node.principals").trim();
    if !nodes.is_empty() {
        let what = format!("these principals can act as nodes (ottla.node.principals): {nodes}");
        let advice = "after a change of the nodes' credentials, remove those that no node uses";
        say(Severity::Note, format!("broker {id}"), &what, advice);
    }
    if value(settings, "ottla.faults.enable").trim().eq_ignore_ascii_case("true") {
        let has_rights = !value(settings, "authorizer.class.name").is_empty();
        let severity = if has_rights { Severity::Weak } else { Severity::Open };
        let what =
            "any user with the Alter permission on the cluster can inject faults (ottla.faults.enable)";
        say(severity, format!("broker {id}"), what, "outside of tests, remove ottla.faults.enable");
    }
    // Kafka does not have the setting.
    if value(settings, audit::SETTING).trim().eq_ignore_ascii_case("false")
        && !value(settings, "authorizer.class.name").is_empty()
    {
        let what = "audit events are only in the broker's log, where `ottla audit` cannot search them";
        say(Severity::Note, format!("broker {id}"), what, &format!("set {}=true", audit::SETTING));
    }
    if believes_any_host(settings) {
        let what = "anyone with a certificate from the same CA can impersonate a node";
        let advice =
            "once certificates contain the host names, set ssl.endpoint.identification.algorithm=https";
        say(Severity::Weak, format!("broker {id}"), what, advice);
    }
    let http = value(settings, HTTP);
    if !http.is_empty() && !is_local(http) && value(settings, "authorizer.class.name").is_empty() {
        say(
            Severity::Note,
            format!("broker {id}, http {http}"),
            "everyone who can connect to it can read the names of topics and groups in the metrics",
            "set authorizer.class.name, or restrict access to your monitoring system",
        );
    }
    found
}

/// A note on the SASL listeners whose connections outlive their credentials. Tokens expire by themselves.
pub fn of_reauthentication(id: i32, settings: &Settings) -> Option<Finding> {
    let is_unlimited = |listener: &str, mechanism: &str| {
        let limit = of_listener_or_all(settings, listener, &format!("{mechanism}.{REAUTHENTICATION}"))
            .or_else(|| of_listener_or_all(settings, listener, REAUTHENTICATION));
        mechanism != "oauthbearer" && !limit.is_some_and(|ms| ms.trim().parse::<u64>().is_ok_and(|ms| ms > 0))
    };
    let is_affected = |name: &&str| {
        let mechanisms = of_listener_or_all(settings, name, "sasl.enabled.mechanisms").unwrap_or_default();
        protocol_of(settings, name).starts_with("SASL")
            && !is_for_nodes(settings, name)
            && mechanisms.to_lowercase().split(',').any(|mechanism| is_unlimited(name, mechanism.trim()))
    };
    let names = items(settings, "listeners").filter_map(|text| Some(text.split_once("://")?.0));
    let names: Vec<&str> = names.filter(is_affected).collect();
    (!names.is_empty()).then(|| Finding {
        severity: Severity::Note,
        place: format!("broker {id}, {}", names.join(" ")),
        what: "open connections keep working after a password is changed or a Kerberos principal is disabled"
            .to_owned(),
        advice: format!("set {REAUTHENTICATION}=3600000 if all clients can reauthenticate"),
    })
}

/// What a broker's schema registry leaves open to other machines. It has the TLS and the logins of a listener for clients.
pub fn of_registry(id: i32, settings: &Settings) -> Vec<Finding> {
    let address = value(settings, "ottla.registry.listener");
    let names = items(settings, "listeners").filter_map(|text| Some(text.split_once("://")?.0));
    let listeners = names.filter(|name| !is_for_nodes(settings, name)).map(|name| Listener {
        place: format!("broker {id}, schema registry {address}"),
        name,
        protocol: protocol_of(settings, name),
        is_for_nodes: false,
    });
    let has_login = |it: &Listener<'_>| {
        it.protocol.starts_with("SASL") || (it.protocol == "SSL" && wants_certificates(it, settings))
    };
    let is_named = |it: &Listener<'_>, key| it.name.eq_ignore_ascii_case(value(settings, key));
    let model = listeners.min_by_key(|it| {
        let key = match value(settings, "inter.broker.listener.name") {
            "" => "security.inter.broker.protocol",
            _ => "inter.broker.listener.name",
        };
        let is_among_brokers = has_login(it) && is_named(it, key);
        (!is_named(it, "ottla.registry.security.listener"), !has_login(it), is_among_brokers)
    });
    let Some(model) = model.filter(|_| !address.is_empty() && !is_local(address)) else { return Vec::new() };
    let finding = |severity, what: &str| {
        Finding {
        severity,
        place: model.place.clone(),
        what: what.to_owned(),
        advice:
            "specify a listener with SASL_SSL in ottla.registry.security.listener, or listen on 127.0.0.1 only"
                .to_owned(),
    }
    };
    let mut found = Vec::new();
    if !has_login(&model) && value(settings, "authorizer.class.name").is_empty() {
        found.push(finding(
            Severity::Open,
            "no authentication is required to read, register and delete schemas",
        ));
    }
    match model.protocol {
        "SASL_PLAINTEXT" => {
            found.push(finding(Severity::Open, "passwords and tokens cross the network unencrypted (HTTP)"))
        }
        "PLAINTEXT" => found.push(finding(Severity::Weak, "the traffic can be read on the network")),
        _ => {}
    }
    found
}

/// What a listener leaves open to anyone who can reach it.
fn of_listener(listener: &Listener<'_>, settings: &Settings) -> Vec<Finding> {
    let finding = |severity, what: &str, advice: &str| Finding {
        severity,
        place: listener.place.clone(),
        what: what.to_owned(),
        advice: advice.to_owned(),
    };
    let is_encrypted = listener.protocol.ends_with("SSL");
    let has_passwords = listener.protocol.starts_with("SASL");
    let mut found = Vec::new();
    let has_login = has_passwords || (is_encrypted && wants_certificates(listener, settings));
    if !has_login {
        let (what, advice) = match listener.is_for_nodes {
            true => (
                "nodes can join the quorum without authentication",
                "use SSL, or allow only the nodes to connect",
            ),
            false => ("no authentication is required", "use SASL_SSL, or listen on 127.0.0.1 only"),
        };
        found.push(finding(Severity::Open, what, advice));
    }
    let mechanisms = match listener.is_for_nodes {
        true => value(settings, "sasl.mechanism.controller.protocol"),
        false => of_listener_or_all(settings, listener.name, "sasl.enabled.mechanisms").unwrap_or_default(),
    };
    let offers = |mechanism| has_passwords && mechanisms.split(',').any(|name| name.trim() == mechanism);
    let shows_passwords = offers("PLAIN");
    if !is_encrypted {
        found.push(match shows_passwords {
            true => finding(
                Severity::Open,
                "passwords cross the network unencrypted (PLAIN without TLS)",
                "use SASL_SSL, or SCRAM-SHA-512 only",
            ),
            false if offers("OAUTHBEARER") => finding(
                Severity::Open,
                "tokens cross the network unencrypted (OAUTHBEARER without TLS)",
                "use SASL_SSL",
            ),
            false => finding(Severity::Weak, "the traffic can be read on the network", "use TLS"),
        });
    }
    found
}

/// Whether a listener with the protocol SSL requires certificates of its clients. Ottla's coordinators always do.
fn wants_certificates(listener: &Listener<'_>, settings: &Settings) -> bool {
    let is_ottla = settings.contains_key(HTTP);
    (listener.is_for_nodes && is_ottla)
        || of_listener_or_all(settings, listener.name, "ssl.client.auth") == Some("required")
}

/// Whether the broker connects to other brokers or coordinators with TLS without checking that certificates are valid
/// for their hosts.
fn believes_any_host(settings: &Settings) -> bool {
    let names = items(settings, "listeners").filter_map(|text| Some(text.split_once("://")?.0));
    let mut names = names.filter(|name| !is_for_nodes(settings, name));
    let among_brokers = match value(settings, "inter.broker.listener.name") {
        "" => {
            let protocol = value(settings, "security.inter.broker.protocol");
            names.find(|name| protocol_of(settings, name) == protocol)
        }
        name => Some(name),
    };
    let mut reached = among_brokers.into_iter().chain(items(settings, CONTROLLERS).next());
    reached.any(|name| {
        let check = of_listener_or_all(settings, name, HOST_CHECK);
        let is_off = check.is_some_and(|check| !check.trim().eq_ignore_ascii_case("https"));
        is_off && protocol_of(settings, name).ends_with("SSL")
    })
}

/// Whether clients of this broker can have `Group:` principals. On Kafka, a plugin may provide them.
pub fn may_have_groups(settings: &Settings) -> bool {
    let has_groups = |name: &str| {
        let mechanisms = of_listener_or_all(settings, name, "sasl.enabled.mechanisms").unwrap_or_default();
        let claim = of_listener_or_all(settings, name, &format!("oauthbearer.{GROUPS_CLAIM}"))
            .or_else(|| of_listener_or_all(settings, name, GROUPS_CLAIM));
        protocol_of(settings, name).starts_with("SASL")
            && mechanisms.split(',').any(|mechanism| mechanism.trim().eq_ignore_ascii_case("OAUTHBEARER"))
            && claim.is_some_and(|claim| !claim.trim().is_empty())
    };
    let mut names = items(settings, "listeners").filter_map(|text| Some(text.split_once("://")?.0));
    !settings.contains_key(HTTP) || names.any(has_groups)
}

/// If brokers read different claims, a denial for a group applies only on some of them.
pub fn of_group_claims(brokers: &[Settings]) -> Option<Finding> {
    let is_claim = |(key, value): &(&String, &String)| key.ends_with(GROUPS_CLAIM) && !value.is_empty();
    let differ =
        brokers.windows(2).any(|two| two[0].iter().filter(is_claim).ne(two[1].iter().filter(is_claim)));
    differ.then(|| Finding {
        severity: Severity::Weak,
        place: "access control".to_owned(),
        what: "brokers read groups from different claims, so ACLs for groups apply only on some".to_owned(),
        advice: format!("give all brokers the same {GROUPS_CLAIM}"),
    })
}

/// Entries that allow something to everybody, and entries whose host or group matches nobody.
pub fn of_acls(acls: &[Acl], may_have_groups: bool) -> Vec<Finding> {
    let finding = |acl: &Acl| {
        let allows = acl.permission == Permission::Allow;
        let is_for_all = ["User:*", "User:ANONYMOUS"].contains(&acl.principal.as_str());
        let (severity, what, advice) = match Hosts::parse(&acl.host) {
            None => (
                if allows { Severity::Note } else { Severity::Weak },
                format!("{acl}: this host matches no client"),
                "remove it (`ottla acl remove`), and add it with an address or a network as --host",
            ),
            Some(Hosts::All | Hosts::Network { bits: 0, .. }) if allows && is_for_all => (
                Severity::Weak,
                acl.to_string(),
                "remove it (`ottla acl remove`), and allow only those who need it",
            ),
            Some(_) if acl.principal.starts_with("Group:") && !may_have_groups => (
                Severity::Note,
                format!("{acl}: no listener assigns groups, so this matches no client"),
                "set ottla.oauthbearer.groups.claim.name for an OAUTHBEARER listener, or remove the ACL",
            ),
            Some(_) if allows && acl.principal == "Group:*" => (
                Severity::Note,
                format!("{acl}: this applies to every user who has any group"),
                "remove it (`ottla acl remove`), and allow only the groups that need it",
            ),
            Some(_) => return None,
        };
        Some(Finding { severity, place: "access control".to_owned(), what, advice: advice.to_owned() })
    };
    acls.iter().filter_map(finding).collect()
}

/// Only Ottla's brokers have this key.
pub(super) const HTTP: &str = "ottla.http.listener";
const GROUPS_CLAIM: &str = "ottla.oauthbearer.groups.claim.name";
const REAUTHENTICATION: &str = "connections.max.reauth.ms";
const CONTROLLERS: &str = "controller.listener.names";
const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";

pub(super) fn value<'a>(settings: &'a Settings, key: &str) -> &'a str {
    settings.get(key).map_or("", String::as_str)
}

/// A setting that can be overridden for a single listener.
fn of_listener_or_all<'a>(settings: &'a Settings, listener: &str, key: &str) -> Option<&'a str> {
    let own = format!("listener.name.{}.{key}", listener.to_lowercase());
    settings.get(&own).or_else(|| settings.get(key)).map(String::as_str)
}

/// The parts of a list.
pub(super) fn items<'a>(settings: &'a Settings, key: &str) -> impl Iterator<Item = &'a str> {
    value(settings, key).split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// The security protocol of a listener, in capitals.
pub(super) fn protocol_of<'a>(settings: &'a Settings, listener: &'a str) -> &'a str {
    let mut pairs = items(settings, "listener.security.protocol.map").filter_map(|pair| pair.split_once(':'));
    let mapped = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(listener));
    let protocol = mapped.map_or(listener, |(_, protocol)| protocol.trim());
    let known = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
    known.into_iter().find(|known| known.eq_ignore_ascii_case(protocol)).unwrap_or(protocol)
}

fn is_for_nodes(settings: &Settings, listener: &str) -> bool {
    items(settings, CONTROLLERS).any(|name| name.eq_ignore_ascii_case(listener))
}

/// A broker's listeners that other machines can reach.
fn listeners(id: i32, settings: &Settings) -> Vec<Listener<'_>> {
    let all = items(settings, "listeners").filter_map(|text| text.split_once("://"));
    let reached = all.filter(|(_, address)| !is_local(address)).map(|(name, address)| Listener {
        place: format!("broker {id}, {name} {address}"),
        name,
        protocol: protocol_of(settings, name),
        is_for_nodes: is_for_nodes(settings, name),
    });
    reached.collect()
}

/// The listeners of coordinators that are separate nodes. Their settings cannot be requested, but the protocol that
/// brokers use is known. SSL is left out: Ottla's coordinators require certificates, and of Kafka's that is not known.
fn coordinators(settings: &Settings) -> Option<Listener<'_>> {
    let mut own = items(settings, "listeners").filter_map(|text| text.split_once("://"));
    let is_coordinator = own.any(|(name, _)| is_for_nodes(settings, name));
    let name = items(settings, CONTROLLERS).next().filter(|_| !is_coordinator)?;
    let protocol = Some(protocol_of(settings, name)).filter(|protocol| *protocol != "SSL")?;
    let voters = items(settings, "controller.quorum.voters").filter_map(|voter| voter.split_once('@'));
    let addresses = voters.map(|(_, address)| address);
    let addresses = addresses.chain(items(settings, "controller.quorum.bootstrap.servers"));
    let reached: BTreeSet<&str> = addresses.filter(|address| !is_local(address)).collect();
    let reached = Vec::from_iter(reached).join(" ");
    let place = format!("coordinators, {name} {reached}");
    (!reached.is_empty()).then_some(Listener { place, name, protocol, is_for_nodes: true })
}

/// Whether an address can only be reached from this machine.
pub(super) fn is_local(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host =
        host.split_once("://").map_or(host, |(_, host)| host).trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_client_sdk::{Operation, ResourceType};

    fn found(settings: &[(&str, &str)]) -> Vec<String> {
        let settings = settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let found = of_broker(1, &settings);
        found.iter().map(|one| format!("{:?}, {}: {}", one.severity, one.place, one.what)).collect()
    }

    const CLOSED: [(&str, &str); 2] =
        [("authorizer.class.name", "StandardAuthorizer"), ("ottla.http.listener", "127.0.0.1:9095")];

    #[test]
    fn what_only_this_machine_reaches_is_not_open() {
        let listeners = [("listeners", "PLAINTEXT://127.0.0.1:9092,B://[::1]:9093,C://localhost:9094")];
        assert_eq!(found(&[&CLOSED[..], &listeners].concat()), [""; 0]);
    }

    #[test]
    fn listeners_are_judged_by_login_and_encryption() {
        let settings = [
            ("listeners", "IN://0.0.0.0:9092,OUT://db1:9093,SAFE://:9094,CERTS://:9095"),
            ("listener.security.protocol.map", "IN:PLAINTEXT,OUT:sasl_plaintext,SAFE: SASL_SSL,CERTS:SSL"),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
            ("listener.name.out.sasl.enabled.mechanisms", "SCRAM-SHA-512, PLAIN"),
            ("listener.name.certs.ssl.client.auth", "required"),
        ];
        let expected = [
            "Open, broker 1, IN 0.0.0.0:9092: no authentication is required",
            "Weak, broker 1, IN 0.0.0.0:9092: the traffic can be read on the network",
            "Open, broker 1, OUT db1:9093: passwords cross the network unencrypted (PLAIN without TLS)",
        ];
        assert_eq!(found(&[&CLOSED[..], &settings].concat()), expected);
    }

    #[test]
    fn reachable_metrics_are_noted_only_without_an_authorizer() {
        let reachable = [(HTTP, "0.0.0.0:9095")];
        assert!(found(&reachable).iter().any(|one| one.contains("in the metrics")));
        assert_eq!(found(&[&CLOSED[..], &reachable].concat()), [""; 0]);
    }

    #[test]
    fn the_registry_is_judged_by_the_listener_whose_logins_it_has() {
        let of = |address, listeners, more: &[(&str, &str)]| {
            let settings = [&[("ottla.registry.listener", address), ("listeners", listeners)], more].concat();
            let found = found(&settings).into_iter().filter(|one| one.contains("schema registry"));
            found.map(|one| one[..4].to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(of(":8081", "PLAINTEXT://:1", &[]), ["Open", "Weak"]);
        assert_eq!(of(":8081", "PLAINTEXT://:1", &CLOSED), ["Weak"]);
        assert_eq!(of("https://127.0.0.1:8081", "PLAINTEXT://:1", &[]), [""; 0]);
        let both = "PLAINTEXT://:1,SASL_SSL://:2,SASL_PLAINTEXT://:3";
        assert_eq!(of(":8081", both, &[]), [""; 0]);
        assert_eq!(of(":8081", both, &[("ottla.registry.security.listener", "sasl_plaintext")]), ["Open"]);
    }

    #[test]
    fn node_principals_are_noted() {
        let with = |value| found(&[&CLOSED[..], &[("ottla.node.principals", value)]].concat());
        let note = "Note, broker 1: these principals can act as nodes (ottla.node.principals): User:a;User:b";
        assert_eq!(with("User:a;User:b"), [note]);
        assert_eq!(with(""), [""; 0]);
    }

    #[test]
    fn faults_on_demand_are_found() {
        let with = |value| found(&[&CLOSED[..], &[("ottla.faults.enable", value)]].concat());
        assert!(
            matches!(&with("true")[..], [one] if one.starts_with("Weak") && one.contains("faults.enable"))
        );
        assert_eq!(with("false"), [""; 0]);
    }

    #[test]
    fn groups_require_a_listener_with_both_oauth_and_the_claim() {
        for (prefix, expected) in [
            ("", true),
            ("listener.name.sasl_ssl.", true),
            ("listener.name.sasl_ssl.oauthbearer.", true),
            ("listener.name.sasl_plaintext.", false),
            ("listener.name.ssl.", false),
        ] {
            let settings = [
                (HTTP, ""),
                ("listeners", "SSL://:1,SASL_SSL://:2,SASL_PLAINTEXT://:3"),
                ("sasl.enabled.mechanisms", "PLAIN, OAUTHBEARER"),
                ("listener.name.sasl_plaintext.sasl.enabled.mechanisms", "PLAIN"),
                (&format!("{prefix}{GROUPS_CLAIM}"), "groups"),
            ];
            let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            assert_eq!(may_have_groups(&settings), expected, "{prefix}");
        }
        let acls = ["Group:ops", "Group:*", "User:Group:ops"]
            .map(|who| Acl::allow(who, Operation::Read, ResourceType::Topic, "t"));
        assert_eq!([false, true].map(|has_groups| of_acls(&acls, has_groups).len()), [2, 1]);
    }

    #[test]
    fn brokers_must_read_groups_from_the_same_claim() {
        let broker = |claim: &str| Settings::from([(GROUPS_CLAIM.to_owned(), claim.to_owned())]);
        assert!(of_group_claims(&[broker("roles"), broker("roles"), broker("role")]).is_some());
        assert!(of_group_claims(&[broker(""), Settings::new()]).is_none());
    }

    #[test]
    fn oauth_without_tls_is_open() {
        let settings = [
            ("listeners", "SASL_PLAINTEXT://db1:9093,SASL_SSL://:9094"),
            ("sasl.enabled.mechanisms", "OAUTHBEARER"),
        ];
        let found = found(&[&CLOSED[..], &settings].concat());
        assert!(
            matches!(&found[..], [one] if one.starts_with("Open") && one.contains("tokens cross")),
            "{found:?}"
        );
    }

    #[test]
    fn coordinators_are_judged_by_how_brokers_reach_them() {
        let quorum = [
            ("listeners", "SASL_SSL://:9092"),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.voters", "1@c1:9093,2@c2:9093,3@127.0.0.1:9093"),
        ];
        let by = |protocol: &str| {
            let protocols = format!("SASL_SSL:SASL_SSL,CONTROLLER:{protocol}");
            let login = ("sasl.mechanism.controller.protocol", "PLAIN");
            let settings = [("listener.security.protocol.map", protocols.as_str()), login];
            found(&[&CLOSED[..], &quorum, &settings].concat())
        };
        let place = "coordinators, CONTROLLER c1:9093 c2:9093";
        let open = format!("Open, {place}: nodes can join the quorum without authentication");
        let read = format!("Weak, {place}: the traffic can be read on the network");
        assert_eq!(by("PLAINTEXT"), [open, read]);
        let shown = format!("Open, {place}: passwords cross the network unencrypted (PLAIN without TLS)");
        assert_eq!(by("SASL_PLAINTEXT"), [shown]);
        assert_eq!((by("SSL"), by("SASL_SSL")), (vec![], vec![]));
    }

    #[test]
    fn a_coordinator_with_tls_wants_certificates_unasked() {
        let mut settings = vec![
            ("listeners", "SASL_SSL://:9092,CONTROLLER://:9093"),
            ("listener.security.protocol.map", "CONTROLLER:SSL"),
            ("controller.listener.names", "CONTROLLER"),
            ("authorizer.class.name", "StandardAuthorizer"),
        ];
        assert_eq!(found(&settings).len(), 1, "Kafka's does not");
        settings.push(("ottla.http.listener", ""));
        assert_eq!(found(&settings), [""; 0]);
    }

    #[test]
    fn a_host_check_that_is_off_between_nodes_is_found() {
        let nodes = [
            ("listeners", "OUT://:9092,IN://:9093"),
            ("listener.security.protocol.map", "OUT:SASL_SSL,IN:SASL_SSL,CONTROLLER:SSL"),
            ("inter.broker.listener.name", "IN"),
            ("controller.listener.names", "CONTROLLER"),
        ];
        let is_open = |checks: &[(&str, &str)]| {
            let found = found(&[&CLOSED[..], &nodes, checks].concat());
            let what = "anyone with a certificate from the same CA can impersonate a node";
            assert!(found.iter().all(|one| *one == format!("Weak, broker 1: {what}")), "{found:?}");
            !found.is_empty()
        };
        let among_brokers = ("listener.name.in.ssl.endpoint.identification.algorithm", "https");
        let to_coordinators = ("listener.name.controller.ssl.endpoint.identification.algorithm", "https");
        assert!(!is_open(&[]) && !is_open(&[(HOST_CHECK, "https")]));
        assert!(is_open(&[(HOST_CHECK, "")]));
        assert!(is_open(&[(HOST_CHECK, ""), among_brokers]) && is_open(&[(HOST_CHECK, ""), to_coordinators]));
        assert!(!is_open(&[(HOST_CHECK, ""), among_brokers, to_coordinators]));
    }

    #[test]
    fn rights_are_judged_by_what_counts_without_them() {
        assert_eq!(found(&[]), ["Open, broker 1: any client that can connect has full access"]);
        let lax = [("authorizer.class.name", "X"), ("allow.everyone.if.no.acl.found", "true")];
        assert_eq!(found(&lax), ["Open, broker 1: resources without ACLs are open to all clients"]);
        let nobody = [("super.users", "User:admin; User:ANONYMOUS")];
        assert_eq!(found(&[&CLOSED[..], &nobody].concat()).len(), 1);
        let acls = [
            Acl::allow("User:*", Operation::Write, ResourceType::Topic, "t"),
            Acl::deny("User:*", Operation::Write, ResourceType::Topic, "t"),
            Acl::allow("User:alice", Operation::All, ResourceType::Cluster, ""),
        ];
        let texts: Vec<String> = of_acls(&acls, false).into_iter().map(|one| one.what).collect();
        assert_eq!(texts, ["User:* may WRITE topic t"]);
    }

    #[test]
    fn hosts_that_are_everybody_or_nobody_are_found() {
        let allow = |host| Acl::allow("User:*", Operation::Read, ResourceType::Topic, "t").from_host(host);
        let deny = |host| Acl::deny("User:eve", Operation::Read, ResourceType::Topic, "t").from_host(host);
        let found =
            |acl| of_acls(&[acl], false).pop().map(|one| (one.severity, one.what.ends_with("no client")));
        assert_eq!(found(allow("0.0.0.0/0")), Some((Severity::Weak, false)));
        assert_eq!(found(allow("::/0")), Some((Severity::Weak, false)));
        assert_eq!(found(allow("db1")), Some((Severity::Note, true)));
        assert_eq!(found(deny("10.0.0.*")), Some((Severity::Weak, true)));
        assert_eq!((found(allow("10.0.0.0/8")), found(deny("::/0"))), (None, None));
    }

    #[test]
    fn listeners_without_reauthentication_are_noted() {
        for (prefix, ms, is_noted) in [
            ("", "0", true),
            ("", "1000", false),
            ("listener.name.sasl_ssl.", "1000", false),
            ("listener.name.sasl_ssl.plain.", "1000", false),
            ("listener.name.ssl.", "1000", true),
        ] {
            let settings = [
                ("listeners", "SSL://:1,SASL_SSL://:2"),
                ("sasl.enabled.mechanisms", "PLAIN, OAUTHBEARER"),
                (&format!("{prefix}{REAUTHENTICATION}"), ms),
            ];
            let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            let place = of_reauthentication(1, &settings).map(|note| note.place);
            assert_eq!(place.as_deref(), is_noted.then_some("broker 1, SASL_SSL"), "{prefix}");
        }
    }
}
