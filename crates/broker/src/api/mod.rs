//! A request in, a response out: the table of APIs, their guards and their handlers.

pub(crate) mod cluster;
pub(crate) mod faults;
pub(crate) mod groups;
pub(crate) mod guard;
pub(crate) mod guards;
mod pattern;
pub(crate) mod records;
pub(crate) mod respond;
pub(crate) mod security;
pub(crate) mod share_groups;
pub(crate) mod share_state;
pub(crate) mod table;
pub(crate) mod topics;
pub(crate) mod transactions;
