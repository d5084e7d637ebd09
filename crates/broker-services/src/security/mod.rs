//! Listeners, authentication and secrets.
//!
//! # A login
//!
//! 1. `transport::server` does the TLS handshake, where a certificate may determine the principal. `Dispatch::opened` limits frames and time
//!    for the login, and `Authentication::refusal` accepts only login requests until there is a principal.
//! 2. `Authentication::handle_message` has `protocol::sasl` verify the messages, after the delay of `process::login_backoff`. SCRAM users are
//!    in the metadata image, PLAIN users in the configuration. `KeySet::verify` checks a token with the keys that a task of `Jwks` fetches
//!    (`transport::http`); if its key is unknown, `Authentication::look_up_key` first waits for the provider. `Sessions` has the logins that
//!    expire. `Kerberos::accept` checks a ticket in the same way, with the keys that the thread of a `KeytabWatcher` reads.
//! 3. When a client changes these settings, `ListenerSecurity::admit` tries them and seals their secrets before they go to the controller.
//!    `ListenerReconciler::follow` opens and closes listeners, and `ListenerSecurity::apply` updates the others.
//! 4. Controller listeners have the coordinator's `server/admission.rs`. Clients and followers use `transport::client`, with a `SaslLogin` and
//!    a `ClientTls`. The client crate's connections share `Tokens`, and are replaced at half of their login's lifetime.
//! 5. `authentication::revocation` closes the connections of deleted users. A broker that may have missed a deletion restricts new
//!    connections (`stale_metadata`).

pub mod authentication;
pub mod listener_reconciler;
pub mod listener_security;
pub mod secrets;
#[cfg(any(test, feature = "testing"))]
pub mod signer;
pub mod stale_metadata;
