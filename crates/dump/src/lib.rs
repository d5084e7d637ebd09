//! Shows what is sent over the network and what is stored on disk: converts frames and files of the Kafka protocol to
//! annotated text and JSON, and contains a proxy that records connections.
//!
//! Messages are decoded with the schema tables of `ottla-protocol`, never with its generated code. So this is an
//! independent check of the protocol. Batches and index files are parsed with nom. Must not know the broker,
//! the storage or the coordinator. All input may be damaged or hostile: see [`limits`].
//!
//! # A frame's way
//!
//! 1. The frame comes from the proxy (which forwards it first), a capture, a recording, or hex input. `Sessions::decode` pairs responses with
//!    requests.
//! 2. `walk` goes through the schema table, never the generated code, and reports each element to a `Visitor`.
//! 3. `inner::expand` decodes bytes fields with contents of their own, `mask` removes secrets, and `Printer` writes text or JSON.
//! 4. `Subjects` has the topics and groups of the frame, for the `Filter` and for the `Exchange`, which is the line of a request and its
//!    response.

pub mod batch;
pub mod closing;
mod contents;
mod cursor;
mod exchange;
pub mod failure;
pub mod file;
pub mod filter;
pub mod frame;
pub mod hex;
pub mod hex_input;
mod inner;
mod json;
pub mod limits;
mod mask;
pub mod pcap;
pub mod printer;
pub mod proxy;
pub mod session;
mod style;
mod subjects;
mod text;
pub mod tree;
pub mod walk;
