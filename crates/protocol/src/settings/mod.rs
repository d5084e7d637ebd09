//! The syntax of Kafka's settings, for servers and clients. The settings themselves are defined elsewhere.

pub mod jaas;
pub mod properties;
pub mod typed;
