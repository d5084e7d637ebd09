//! Why brokers have recently refused Kerberos clients. This program cannot use Kerberos itself, so it asks through another mechanism.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_admin::lookups::checked;
use ottla_admin::refusals::{gaps, is_recent, origin};
use ottla_client_sdk::{ClientOptions, ErrorFilter, RememberedError};
use ottla_protocol::phrases::kerberos;

use super::check::{Check, Step};

const EXAMPLES_MAX: usize = 3;

/// How a broker's reason begins, and the remedy.
const REMEDIES: [(&str, &str); 8] = [
    (
        kerberos::CLOCK_SKEW,
        "synchronize the clocks of the client, the broker and the KDC, for example with NTP",
    ),
    (
        kerberos::WRONG_KEY,
        "compare `kvno PRINCIPAL` with `klist -ke KEYTAB`; give the broker a current keytab, or the client a new ticket",
    ),
    (
        kerberos::WRONG_HOST,
        "use the host of the broker's principal in bootstrap.servers and advertised.listeners, and check the client's reverse DNS",
    ),
    (
        kerberos::WRONG_SERVICE_NAME,
        "set the client's sasl.kerberos.service.name to the first part of the broker's principal",
    ),
    (kerberos::WRONG_REALM, "map the broker's host to its realm in [domain_realm] of the client's krb5.conf"),
    (kerberos::UNSUPPORTED_ENCRYPTION, "give the broker's principal only AES keys, and export a new keytab"),
    (kerberos::EXPIRED_TICKET, "renew the client's ticket with `kinit`, or give the client a keytab"),
    (
        kerberos::UNMAPPED_PRINCIPAL,
        "add a rule for it to the brokers' sasl.kerberos.principal.to.local.rules",
    ),
];

/// A warning for each cause, if the user may describe the cluster.
pub async fn check(options: &ClientOptions, address: &str, limit: Duration) -> Vec<Check> {
    let mut filter = ErrorFilter::default();
    filter.api = Some("SaslAuthenticate".to_owned());
    let asked = async {
        let admin = options.clone().connect().await?.admin();
        admin.list_errors(&filter).await.map(|report| (warnings(address, &report.entries), gaps(&report)))
    };
    let found = checked("recent errors", limit.saturating_mul(2), asked).await;
    let (mut checks, gaps) = found.unwrap_or_else(|gap| (Vec::new(), vec![gap]));
    if checks.is_empty() && !gaps.is_empty() {
        checks.push(
            Step::Kerberos.at(address).skipped("cannot determine whether Kerberos clients were refused"),
        );
    }
    checks.iter_mut().for_each(|check| check.evidence.extend_from_slice(&gaps));
    checks
}

fn warnings(address: &str, errors: &[RememberedError]) -> Vec<Check> {
    let mut by_cause = BTreeMap::new();
    for error in errors.iter().filter(|error| is_recent(error)) {
        let Some((cause, details)) = kerberos::cause_and_details(&error.reason) else { continue };
        let cause = cause.unwrap_or("other causes");
        let check = by_cause.entry(cause).or_insert_with(|| {
            let known = REMEDIES.iter().find(|(start, _)| cause.starts_with(start));
            let remedy = known.map_or("see `ottla errors` and the broker's log", |(_, remedy)| remedy);
            Step::Kerberos
                .at(address)
                .warning(format!("Kerberos clients were recently refused: {cause}"))
                .remedy(remedy)
        });
        if check.evidence.len() < EXAMPLES_MAX {
            check.evidence.push(format!("{}: {details}", origin(&error.host, error.user.as_deref())));
        }
    }
    by_cause.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_refusals_are_grouped_by_cause() {
        let errors = [
            ("GSSAPI: clock skew: ahead", 0),
            ("GSSAPI: wrong key version: 3", 0),
            ("GSSAPI: clock skew: behind", 0),
            ("GSSAPI: expired ticket: long ago", 3_600_000),
            ("PLAIN: invalid credentials", 0),
        ];
        let errors = errors.map(|(reason, age_ms)| {
            let mut error = RememberedError::default();
            (error.host, error.reason) = ("web1".to_owned(), reason.to_owned());
            error.last_timestamp_ms = ottla_admin::times::now_ms() - age_ms;
            error
        });
        let [skew, key] = <[Check; 2]>::try_from(warnings("db1:9092", &errors)).unwrap();
        assert_eq!(skew.evidence, ["web1: ahead", "web1: behind"]);
        assert!(key.text.ends_with("wrong key version") && key.remedy.unwrap().contains("kvno"));
    }
}
