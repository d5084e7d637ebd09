//! Every decision of the cluster as pure functions: no clock, no randomness, no files, no network. Time and entropy are arguments;
//! decisions are returned as records and a response.

pub mod acl;
pub mod clock_guard;
pub mod config;
pub mod copy_action;
pub mod error_text;
pub mod features;
pub mod image;
pub mod invariants;
pub mod latency;
pub mod limits;
pub mod links;
pub mod machine;
pub mod ownership;
pub mod planted;
pub mod quotas;
pub mod replica;
pub mod share;
pub mod state_record;
pub mod tiering;
pub mod timeouts;
pub mod timers;
pub mod topic_name;
pub mod transactions;
pub mod zones;
