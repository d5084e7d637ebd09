//! Avro, with serde's types. `apache-avro` sees only the program's own schema, and only records that have been validated: it allocates
//! what a length in a record claims.

mod reading;
mod writing;

use std::sync::Arc;

use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::schema::{InnerDecimalSchema, ResolvedSchema};
use apache_avro::types::Value;
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{AvroResult, Schema as Mapping};
use ottla_schema::{AvroDecimal, DecimalForm, SchemaType};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::decoder::Read;
use super::encoder::Write;
use super::{Decoder, Encoder, Failure, Parsed, Schema, SchemaRegistry};

/// The attribute of a record that only wraps the value of an enum's variant.
const UNION_OF_RECORDS: &str = "org.apache.avro.rust.union_of_records";

impl<T: Serialize + 'static> Encoder<T> {
    /// Writes Avro. Needs the feature `avro`.
    ///
    /// `T` must match the schema as `apache-avro` demands. A struct has the name and the fields of its record, an enum the symbols or
    /// branches in their order, and a union with `null` is an `Option`. A logical type is its underlying type: `i64` for a timestamp,
    /// `String` for a UUID. Bytes need a type that serde takes for bytes, such as those of `serde_bytes`. A decimal is a type such as
    /// `rust_decimal::Decimal`, which is [never rounded](crate::typed#avro-decimals).
    ///
    /// ```no_run
    /// use ottla_client_sdk::typed::{Encoder, SchemaRegistry};
    /// use ottla_client_sdk::{Client, Producer, Record};
    ///
    /// const ORDER: &str = r#"{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}"#;
    ///
    /// #[derive(serde::Serialize)]
    /// struct Order {
    ///     id: i64,
    /// }
    ///
    /// # async fn example(client: &Client, producer: &Producer) -> Result<(), Box<dyn std::error::Error>> {
    /// let orders = Encoder::avro(&SchemaRegistry::of(client), ORDER);
    /// let value = orders.encode_value("orders", &Order { id: 7 }).await?;
    /// producer.send(Record::to("orders").value(&value)).await?.await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn avro(registry: &SchemaRegistry, schema: impl Into<Schema>) -> Self {
        Encoder::new(registry, SchemaType::Avro, schema.into(), None, writer)
    }
}

impl<T: DeserializeOwned + 'static> Decoder<T> {
    /// Reads Avro. `schema` is the reader's, which `T` matches as for [`Encoder::avro`]; it is not registered. Needs the feature `avro`.
    ///
    /// Records of other schemas are converted by Avro's schema resolution, with defaults, aliases and promotions. Of the logical types,
    /// only [decimals](crate::typed#avro-decimals) are converted. For a topic with several types of records, use a union of them and an
    /// enum. `apache-avro` cannot read a record into a type without fields of its own, such as `serde_json::Value`. It limits nesting to
    /// 32 levels, unless the program calls its `max_decode_recursion_depth`.
    ///
    /// ```no_run
    /// # use ottla_client_sdk::typed::{DecodeError, Decoder, SchemaRegistry};
    /// # async fn example(registry: SchemaRegistry, record: ottla_client_sdk::ConsumerRecord) -> Result<(), DecodeError> {
    /// let names = Decoder::<String>::avro(&registry, r#""string""#);
    /// match names.decode_value(&record).await {
    ///     Ok(Some(name)) => println!("{name}"),
    ///     Ok(None) => println!("a tombstone"),
    ///     Err(error) if error.is_bad_record() => eprintln!("skipped: {error}"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn avro(registry: &SchemaRegistry, schema: impl Into<Schema>) -> Self {
        let prepare = |writer, own: Option<Parsed>| reader(writer, own.expect("it is given below"));
        Decoder::new(registry, SchemaType::Avro, Some(schema.into()), Box::new(prepare))
    }
}

fn writer<T: Serialize + 'static>(own: Parsed, latest: Option<Parsed>) -> Result<Write<T>, Failure> {
    let mapping = Mapping::parse_str(&whole_text(&own)?).map_err(Failure::unusable)?;
    Ok(Box::new(move |value| {
        let body = serialize(&mapping, own.is_bare_bytes(), value).map_err(Failure::bad_record)?;
        match &latest {
            Some(latest) => latest.resolve(&own, &body).map_err(Failure::bad_record),
            None => Ok(body),
        }
    }))
}

fn reader<T: DeserializeOwned + 'static>(writer: Parsed, own: Parsed) -> Result<Read<T>, Failure> {
    let text = whole_text(&own)?;
    let mapping = Mapping::parse_str(&text).map_err(Failure::unusable)?;
    let with_strings = reading::with_strings(&mapping).map_err(Failure::unusable)?;
    let is_same = whole_text(&writer).is_ok_and(|theirs| theirs == text);
    Ok(Arc::new(move |body| {
        let resolved =
            if is_same { own.validate(body).map(|()| None) } else { own.resolve(&writer, body).map(Some) };
        let resolved = resolved.map_err(Failure::bad_record)?;
        let body = resolved.as_deref().unwrap_or(body);
        // serde cannot say beforehand what `T` takes. Bytes come first: a decimal type refuses them, but a buffer would accept a string.
        let as_bytes = deserialize(&mapping, own.is_bare_bytes(), body);
        let Some(with_strings) = &with_strings else { return as_bytes.map_err(Failure::bad_record) };
        let rewritten = |form| own.with_decimals_as(body, form).map_err(Failure::bad_record);
        let as_bytes = match as_bytes {
            // A `String` in a flattened struct or an untagged enum accepts bytes that happen to be valid UTF-8.
            Ok(value) => match deserialize::<T>(&mapping, false, &rewritten(DecimalForm::InvalidText)?) {
                Ok(_) => return Ok(value),
                Err(error) => error.to_string(),
            },
            Err(error) => error.to_string(),
        };
        deserialize(with_strings, false, &rewritten(DecimalForm::Text(reading::exact_or_refused))?).map_err(
            |error| match error.to_string() {
                error if error == as_bytes => Failure::bad_record(error),
                error => Failure::bad_record(format!("{error} (with decimals as bytes: {as_bytes})")),
            },
        )
    }))
}

/// With the types of its references spelled out.
fn whole_text(schema: &Parsed) -> Result<String, Failure> {
    Ok(schema.formatted_text("resolved").map_err(Failure::unusable)?.expect("Avro has this format"))
}

fn decimal_of(mapping: &Mapping) -> Option<AvroDecimal> {
    let Mapping::Decimal(decimal) = mapping else { return None };
    let size = match &decimal.inner {
        InnerDecimalSchema::Bytes => None,
        InnerDecimalSchema::Fixed(fixed) => Some(fixed.size),
    };
    AvroDecimal::new(decimal.precision.get(), decimal.scale, size)
}

fn serialize<T: Serialize>(mapping: &Mapping, is_bare_bytes: bool, value: &T) -> AvroResult<Vec<u8>> {
    let resolved = ResolvedSchema::new(mapping)?;
    let writer = GenericDatumWriter::builder(mapping).resolved_schemata(resolved.clone()).build()?;
    let mut body = writer.write_ser_to_vec(&writing::Converted::new(mapping, resolved.get_names(), value))?;
    if is_bare_bytes && let Some(length_end) = body.iter().position(|byte| *byte < 0x80) {
        body.drain(..=length_end);
    }
    Ok(body)
}

fn deserialize<T: DeserializeOwned>(
    mapping: &Mapping,
    is_bare_bytes: bool,
    mut body: &[u8],
) -> AvroResult<T> {
    let reader = GenericDatumReader::builder(mapping).build()?;
    if is_bare_bytes {
        let sized = GenericDatumWriter::builder(&Mapping::Bytes)
            .build()?
            .write_value_to_vec(Value::Bytes(body.to_vec()))?;
        return reader.read_deser(&mut &sized[..]);
    }
    reader.read_deser(&mut body)
}
