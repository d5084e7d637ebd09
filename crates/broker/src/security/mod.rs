//! Listeners, logins, rights and secrets.

pub(crate) mod authentication;
pub(crate) mod authorization;
pub(crate) mod authorized_operations;
pub(crate) mod listener_reconciler;
pub(crate) mod listener_security;
pub(crate) mod secrets;
