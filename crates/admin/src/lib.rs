//! Administration above the client crate, for the command `ottla` and the console. This crate has no stable interface.
//!
//! What is true of a cluster is decided here, once: its [`health`], a group's [`lag`] and [`why`] it gets no further, what a [`reset`] or a
//! [`balance`] would change, and how [`moves`] are carried out. So are the forms of [`units`] and [`times`]. Callers only present the
//! results; nothing here prints. Texts contain names that clients have chosen, which are not escaped for a terminal or a page.

pub mod acls;
pub mod activity;
pub mod apply;
pub mod audit;
pub mod balance;
pub mod brokers;
pub mod changes;
pub mod configs;
pub mod copies;
pub mod cost;
pub mod csv;
pub mod dead_letters;
pub mod disks;
pub mod error;
pub mod filter;
pub mod growth;
pub mod halted;
pub mod health;
pub mod hidden_topics;
pub mod history;
pub mod internal_topics;
pub mod key_placement;
pub mod lag;
pub mod lookups;
pub mod losses;
pub mod misspellings;
pub mod moves;
pub mod names;
pub mod offset_spec;
pub mod omissions;
pub mod placement;
pub mod planner;
pub mod principals;
pub mod purge;
pub mod reach;
pub mod record_json;
pub mod refusals;
pub mod replay_progress;
pub mod reset;
pub mod schemas;
pub mod tiers;
pub mod time_range;
pub mod times;
pub mod topic_change;
pub mod topic_settings;
pub mod units;
pub mod users;
pub mod why;
