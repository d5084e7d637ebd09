//! Logins, users and access control entries.

pub(crate) mod acls;
pub(crate) mod alter_user_scram_credentials;
pub(crate) mod describe_user_scram_credentials;
pub(crate) mod sasl_authenticate;
pub(crate) mod sasl_handshake;
