//! Plain JSON.

use serde::{Deserialize, Serialize};

use super::error::{DecodeError, EncodeError, Failure};
use crate::ConsumerRecord;

/// Keys and values that are plain JSON, without a schema or a registry. Needs the feature `json`.
///
/// ```no_run
/// use ottla_client_sdk::typed::Json;
/// use ottla_client_sdk::{ConsumerRecord, Producer, Record};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Order {
///     id: i64,
/// }
///
/// async fn forward(record: ConsumerRecord, producer: &Producer) -> Result<(), Box<dyn std::error::Error>> {
///     if let Some(order) = Json::decode_value::<Order>(&record)? {
///         producer.send(Record::to("accepted").value(&Json::encode(&order)?)).await?.await?;
///     }
///     Ok(())
/// }
/// ```
#[derive(Debug)]
#[non_exhaustive]
pub struct Json;

impl Json {
    /// The bytes of a key or value.
    ///
    /// # Errors
    /// If JSON cannot express it, such as a map whose keys are structs.
    pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, EncodeError> {
        serde_json::to_vec(value)
            .map_err(|error| EncodeError { what: "JSON".to_owned(), failure: Failure::bad_record(error) })
    }

    /// The record's key; `None` if it has none. `T` may borrow from the record.
    ///
    /// # Errors
    /// If the key is not JSON, or does not fit `T`.
    pub fn decode_key<'a, T: Deserialize<'a>>(record: &'a ConsumerRecord) -> Result<Option<T>, DecodeError> {
        decode(record.key()).map_err(|failure| DecodeError::new(record, "key", failure))
    }

    /// The record's value; `None` for a tombstone. `T` may borrow from the record.
    ///
    /// # Errors
    /// If the value is not JSON, or does not fit `T`.
    pub fn decode_value<'a, T: Deserialize<'a>>(
        record: &'a ConsumerRecord,
    ) -> Result<Option<T>, DecodeError> {
        decode(record.value()).map_err(|failure| DecodeError::new(record, "value", failure))
    }
}

fn decode<'a, T: Deserialize<'a>>(bytes: Option<&'a [u8]>) -> Result<Option<T>, Failure> {
    if let Some([0, _, _, _, _, ..]) = bytes {
        return Err(Failure::bad_record("it is not plain JSON, and seems to begin with the id of a schema"));
    }
    bytes.map(serde_json::from_slice).transpose().map_err(Failure::bad_record)
}
