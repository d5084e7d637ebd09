//! Parts of messages that another program or crate recognizes, where a response or a released error type
//! carries only text. The code that writes a message and the code that reads it use the same constant.
//!
//! Released programs match these phrases too, so they must not change. The same applies to
//! [`crate::CHANGED_NOTHING`] and [`crate::copies::MIRRORED`].

/// Kafka's message for a denied operation on a topic.
pub const TOPIC_DENIED: &str = "Topic authorization failed.";
/// Kafka's message for a denied operation on a group.
pub const GROUP_DENIED: &str = "Group authorization failed.";
/// Kafka's message for a denied operation on a transactional id.
pub const TRANSACTIONAL_ID_DENIED: &str = "Transactional Id authorization failed.";
/// Kafka's message for a denied operation on the cluster.
pub const CLUSTER_DENIED: &str = "Cluster authorization failed.";
/// Kafka's message for a denial that names no resource type. Ignoring case, the others end with it.
pub const DENIED: &str = "Authorization failed.";
/// Precedes the list of principals in the reason for a denial.
pub const TRIED_PRINCIPALS: &str = "tried the principals ";
/// Precedes the SASL mechanisms in the error of a client that has no credentials.
pub const LOGIN_REQUIRED: &str = "the listener requires a login by ";

/// Ends an INVALID_TOPIC_EXCEPTION message if the name is valid, but the topic is internal.
pub const FROM_INTERNAL_TOPIC: &str = "from an internal topic";
/// Occurs in a POLICY_VIOLATION message if the cleanup policy of a protected topic cannot be changed.
pub const CLEANUP_POLICY: &str = "cleanup.policy";
/// Occurs in a GROUP_ID_NOT_FOUND message if the group has another type, as in Kafka.
pub const IS_NOT_A: &str = " is not a ";
/// The reason in a LeaveGroup request from Ottla's admin client.
pub const REMOVED_BY_ADMIN: &str = "an administrator removes it";
/// The word before a member id in the text of a group event.
pub const MEMBER: &str = "member";
/// The word before the id of a replaced member in the text of a group event.
pub const REPLACED: &str = "replaced";

/// A broker records a failed Kerberos authentication as `GSSAPI: CAUSE: DETAILS`. The constants are the first
/// words of the causes.
pub mod kerberos {
    /// The clocks of the client, the broker and the KDC differ too much.
    pub const CLOCK_SKEW: &str = "clock skew";
    /// No key in the keytab decrypts the ticket.
    pub const WRONG_KEY: &str = "wrong key";
    /// The ticket is for another host.
    pub const WRONG_HOST: &str = "wrong host";
    /// The ticket is for another service.
    pub const WRONG_SERVICE_NAME: &str = "wrong service name";
    /// The ticket is for another realm.
    pub const WRONG_REALM: &str = "wrong realm";
    /// The broker does not support the encryption type of a key.
    pub const UNSUPPORTED_ENCRYPTION: &str = "unsupported encryption type";
    /// The ticket has expired.
    pub const EXPIRED_TICKET: &str = "expired ticket";
    /// No rule maps the principal to a user name.
    pub const UNMAPPED_PRINCIPAL: &str = "unmapped principal";

    /// Splits an [`authentication_failure`](super::authentication_failure) into its cause, if it names one,
    /// and the details. Returns `None` for other mechanisms.
    #[must_use]
    pub fn cause_and_details(reason: &str) -> Option<(Option<&str>, &str)> {
        let rest = reason.strip_prefix(crate::sasl::GSSAPI)?.strip_prefix(": ")?;
        Some(rest.split_once(": ").map_or((None, rest), |(cause, details)| (Some(cause), details)))
    }
}

/// The reason that a broker records for a failed authentication.
#[must_use]
pub fn authentication_failure(mechanism: &str, why: &dyn std::fmt::Display) -> String {
    format!("{mechanism}: {why}")
}

/// Parts of the explanation of a failed TLS handshake.
pub mod tls {
    /// Occurs in every explanation that concerns a certificate.
    pub const CERTIFICATE: &str = "certificate";
    /// The peer requires a client certificate.
    pub const CERTIFICATE_REQUIRED: &str = "requires a certificate";
    /// The peer has rejected the local certificate.
    pub const OWN_REJECTED: &str = "this side's";
    /// The issuer of the peer's certificate is not in the trust store.
    pub const UNTRUSTED: &str = "certificate is not signed by a trusted authority";
    /// Precedes the names in a certificate that does not match the peer's host.
    pub const OTHER_HOST: &str = "certificate is for";
    /// The validity period of the peer's certificate has ended.
    pub const EXPIRED: &str = "has expired";
    /// The validity period of the peer's certificate has not begun.
    pub const NOT_VALID_YET: &str = "not valid yet";
}
