//! Consumer groups, with raw requests.

mod large_group;
mod refusals;
