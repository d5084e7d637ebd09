//! The settings of a listener that offers GSSAPI. None can be changed at run time, because whoever chooses the keytab or the rules can
//! authenticate as any user.

use std::path::PathBuf;

use ottla_cluster::config::keys::broker::{
    SASL_ENABLED_MECHANISMS, SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES, SASL_KERBEROS_SERVICE_NAME,
};

use super::error::ConfigError;
use super::reader::Reader;
use super::sasl::{Mechanism, for_mechanism, jaas_key, login_options};

/// Which tickets a listener accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KerberosConfig {
    /// The file with the broker's keys.
    pub keytab: PathBuf,
    /// The broker's principal, with or without a realm.
    pub principal: String,
    /// The service name that clients are meant to use.
    pub service_name: Option<String>,
    /// The rules that map principals to user names, not yet validated.
    pub rules: Vec<String>,
    /// Where the default realm comes from.
    pub environment: KerberosEnvironment,
}

/// What environment variables and Java's system properties say about Kerberos.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KerberosEnvironment {
    /// From `java.security.krb5.conf` or `KRB5_CONFIG`; empty for the system's `krb5.conf`.
    pub files: Vec<PathBuf>,
    /// `java.security.krb5.realm`, which overrides the files.
    pub default_realm: Option<String>,
}

pub(super) fn read(r: &Reader<'_>, listener: &str) -> Result<KerberosConfig, ConfigError> {
    let mechanism = Mechanism::Gssapi;
    let mut options = login_options(r, listener, mechanism)?;
    options.retain(|_, value| !value.is_empty());
    let (Some(keytab), Some(principal)) = (options.remove("keyTab"), options.remove("principal")) else {
        let reason = "GSSAPI (Kerberos), the default mechanism, requires the options keyTab and principal";
        let advice = format!(
            "write com.sun.security.auth.module.Krb5LoginModule required keyTab=\"FILE\" principal=\"kafka/HOST@REALM\"; or set \
             {SASL_ENABLED_MECHANISMS} to other mechanisms, such as SCRAM-SHA-512"
        );
        return Err(r.bad(&jaas_key(listener, mechanism), reason, advice));
    };
    let service_name = for_mechanism(r, listener, mechanism, SASL_KERBEROS_SERVICE_NAME)?;
    let path = ["FILE:", "file:"].into_iter().find_map(|prefix| keytab.strip_prefix(prefix));
    Ok(KerberosConfig {
        keytab: PathBuf::from(path.unwrap_or(&keytab)),
        principal,
        service_name: options.remove("serviceName").or(service_name),
        rules: for_mechanism(r, listener, mechanism, SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES)?,
        environment: r.settings().kerberos.clone(),
    })
}
