//! One guard for each request, grouped by subject. A guard knows which parts of the request need which rights of the table, and where the
//! response reports that they are missing.

mod cluster;
mod configs;
mod consumer_groups;
mod groups;
mod offsets;
mod records;
mod streams_groups;
mod topics;
mod transactions;
