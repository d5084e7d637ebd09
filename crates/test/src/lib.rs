//! A broker, or a cluster of three, inside a Rust test.
