//! Files and values of settings.

mod jaas;
mod properties;
mod typed;
