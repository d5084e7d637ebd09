//! The syntax of Kafka's settings, for servers and clients. The settings themselves are defined elsewhere; `protections`
//! has only what both sides must know of them.

pub mod jaas;
pub mod properties;
pub mod protections;
pub mod typed;
