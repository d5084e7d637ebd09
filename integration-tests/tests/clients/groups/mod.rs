//! Consumer groups, with third-party clients.

mod admin;
mod churn;
mod consumer_protocol;
mod cooperative;
pub mod group;
mod librdkafka;
mod load;
pub mod member;
mod mixed;
mod static_members;
mod table;
