//! The permissions of clients. Authentication is in `ottla_broker_services`.

pub mod authorization;
pub mod authorized_operations;
