//! Protobuf, with the types that `prost` generates.

use std::sync::Arc;

use ottla_schema::SchemaType;
use prost::Message;

use super::decoder::Read;
use super::{Decoder, Encoder, Failure, Parsed, Schema, SchemaRegistry};

impl<T: Message + 'static> Encoder<T> {
    /// Writes Protobuf. `schema` is the `.proto` file from which `T` was generated, and `message` the full name of `T` in it, such as
    /// `shop.Order` or `shop.Order.Item`. Needs the feature `protobuf`.
    pub fn protobuf(registry: &SchemaRegistry, schema: impl Into<Schema>, message: &str) -> Self {
        Encoder::new(registry, SchemaType::Protobuf, schema.into(), Some(message.to_owned()), |_, _| {
            Ok(Box::new(|value| Ok(value.encode_to_vec())))
        })
    }
}

impl<T: Message + Default + 'static> Decoder<T> {
    /// Reads the Protobuf message with this full name, from any version of its file. Another message is a
    /// [bad record](crate::typed::DecodeError::is_bad_record), even if its fields would fit. Needs the feature `protobuf`.
    pub fn protobuf(registry: &SchemaRegistry, message: &str) -> Self {
        let message = message.to_owned();
        Decoder::new(
            registry,
            SchemaType::Protobuf,
            None,
            Box::new(move |writer, _| reader(writer, &message)),
        )
    }
}

fn reader<T: Message + Default + 'static>(writer: Parsed, message: &str) -> Result<Read<T>, Failure> {
    // Like the encoder, this also takes a name without its package.
    let indexes = writer.message_indexes(message).map_err(Failure::bad_record)?;
    let (wanted, _) = writer.split_message(&indexes).map_err(Failure::bad_record)?;
    Ok(Arc::new(move |body| match writer.split_message(body).map_err(Failure::bad_record)? {
        (name, bytes) if name == wanted => T::decode(bytes).map_err(Failure::bad_record),
        (name, _) => Err(Failure::bad_record(format!("the message is {name}, not {wanted}"))),
    }))
}
