//! A request in, a response out: the table of APIs, their guards and their handlers.

pub(crate) mod call;
pub(crate) mod cluster;
pub(crate) mod dispatch;
pub(crate) mod faults;
pub(crate) mod groups;
pub(crate) mod guard;
pub(crate) mod guards;
pub(crate) mod leaders;
mod metering;
pub(crate) mod old_clients;
mod pattern;
mod reasons;
pub(crate) mod records;
pub(crate) mod request;
pub(crate) mod security;
pub(crate) mod share_groups;
pub(crate) mod share_state;
pub(crate) mod state;
pub(crate) mod table;
pub(crate) mod topics;
pub(crate) mod transactions;
