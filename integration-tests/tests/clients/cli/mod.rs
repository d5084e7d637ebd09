//! The command `ottla` beside third-party clients, and with certificates.

mod doctor;
mod faults;
mod filters;
mod findings;
mod moves;
mod security;
mod tables;
mod why;
