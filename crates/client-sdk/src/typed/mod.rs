//! Keys and values as Rust types.
//!
//! | feature | format | types | start with |
//! | --- | --- | --- | --- |
//! | `json` | plain JSON, without a registry | serde | `Json` |
//! | `json-schema` | JSON Schema | serde | `Encoder::json_schema`, `Decoder::json_schema` |
//! | `avro` | Avro | serde, as `apache-avro` maps them | `Encoder::avro`, `Decoder::avro` |
//! | `protobuf` | Protobuf | `prost` 0.14 | `Encoder::protobuf`, `Decoder::protobuf` |
//!
//! The last three use Confluent's wire format and a `SchemaRegistry`: Ottla's own, or any with Confluent's REST API.
//!
//! Encoding gives the bytes for a [`Record`](crate::Record) of either producer; for a tombstone, send a record without a value. Decoding
//! takes a [`ConsumerRecord`](crate::ConsumerRecord) or a [`ShareRecord`](crate::ShareRecord), and a [`DecodeError`] concerns only that
//! record.
//!
//! # The registry
//!
//! `SchemaRegistry::of` uses the client's connections and authentication. With Kafka, or another registry,
//! use `SchemaRegistry::options(URLS).build()`. Keep encoders and decoders, or clone them: they cache the
//! registry's answers.
//!
//! | Confluent's setting | in Rust |
//! | --- | --- |
//! | `schema.registry.url` | `SchemaRegistry::options("https://db1:8081,https://db2:8081")` |
//! | `basic.auth.user.info`, `bearer.auth.token`, `ssl.ca.location` | `password`, `token` and `authorities` of these options |
//! | `auto.register.schemas`, `use.latest.version`, `normalize.schemas` | `auto_register`, `use_latest_version` and `normalize` of an encoder |
//! | `subject.name.strategy` | `subject(SubjectName::Topic)`, `Record`, `TopicRecord` or `Fixed` |
//! | references | `Schema::new(text).import(name, text)`, or `.reference(name, subject, version)` for one that is registered |
//!
//! Avro and JSON use serde's types, and Protobuf those of `prost`. An Avro decoder converts older and newer
//! records to its own schema. Decoders also find a schema's id or GUID in the record's headers.
//!
//! # Avro decimals
//!
//! For the logical type `decimal`, of `bytes` or `fixed`, use a type that serde writes as the text of a number, such as
//! `rust_decimal::Decimal` or `bigdecimal::BigDecimal`. It needs no attribute, also in an `Option`, a `Vec`, a map or an enum's variant.
//!
//! No value is rounded. These are bad records:
//!
//! | step | example |
//! | --- | --- |
//! | encoding a value that exceeds the scale or the precision | `1.005` or `100` for precision 4 and scale 2; `1.500` is written as `1.50` |
//! | converting from the writer's scale and precision to the reader's | `1.005` for a reader with scale 2 |
//! | decoding a value that the type cannot hold | more than 28 or 29 significant digits, for `rust_decimal` |
//!
//! Floats are refused. If your build has `rust_decimal`'s feature `serde-float`, add `#[serde(with = "rust_decimal::serde::str")]`. A type that
//! serde takes for bytes gets the unscaled integer instead; a decoder's type must use bytes for all of its decimals or for none.
//!
//! # Errors
//!
//! A `DecodeError` names the topic, partition and offset, and the consumer can go on:
//!
//! | error | cause | what to do |
//! | --- | --- | --- |
//! | `is_bad_record()` | the record is malformed, does not fit the type, or names an unknown schema | skip it, or send it to a dead-letter topic |
//! | `is_retriable()` | the registry is unreachable or failing | decode the record again later |
//! | neither | a wrong path in the URL, wrong credentials, or a schema that cannot be parsed | stop, since good records fail too |
//!
//! In the handler of a concurrent consumer, `map_err(HandlerError::from_decoding)` applies this table.
//!
//! A Protobuf decoder cannot tell a mistyped message name from a topic that also has other messages. If every
//! record is bad with "the schema has no message", check the name that you gave to `Decoder::protobuf`.
//!
//! # Limits
//!
//! Rule sets are not run, and Protobuf editions are not supported. For a registry that is named by URL,
//! client certificates are not supported, and tokens are not renewed.

mod error;
#[cfg(feature = "registry")]
// Without a format, nothing creates an encoder or a decoder.
#[cfg_attr(not(any(feature = "avro", feature = "json-schema", feature = "protobuf")), allow(dead_code))]
mod framed;
#[cfg(feature = "json")]
mod json;

pub use error::{DecodeError, EncodeError};
#[cfg(feature = "registry")]
pub use framed::{Decoder, Encoder, RegistryOptions, Schema, SchemaRegistry, SubjectName};
#[cfg(feature = "json")]
pub use json::Json;
