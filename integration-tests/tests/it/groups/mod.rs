//! Consumer groups, with third-party clients and with raw requests.

mod admin;
mod churn;
mod consumer_protocol;
mod cooperative;
pub mod group;
mod large_group;
mod librdkafka;
mod load;
pub mod member;
mod mixed;
mod refusals;
mod static_members;
mod table;
