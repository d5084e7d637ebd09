//! Lets testcontainers-modules 0.15, which asks for testcontainers 0.27, run on the workspace's version. The real 0.27 turns on the
//! logging of rustls, also in the servers that are tested. Delete this crate when the modules have caught up.

pub use current::*;
