//! The arguments that say how values are decoded.

use anyhow::Result;
use clap::{Args, ValueEnum};
use ottla_admin::schemas::{Decoder, Registry};
use ottla_table::{Decoding, PlainValues};

use crate::schema::local::SchemaFileArgs;
use crate::session::Session;

#[derive(Debug, Args)]
pub struct ValueArgs {
    /// The type of a new `value` column, for values without a schema
    #[arg(long, value_name = "TYPE", value_enum, default_value_t = ValueType::Text)]
    value_type: ValueType,
    #[command(flatten)]
    file: SchemaFileArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ValueType {
    Text,
    Binary,
}

impl ValueArgs {
    pub fn decoding(&self, session: &Session) -> Result<Decoding> {
        let plain_values = match self.value_type {
            ValueType::Text => PlainValues::Text,
            ValueType::Binary => PlainValues::Binary,
        };
        let (remote, file) = (session.remote()?, self.file.load()?);
        let url = remote.as_ref().map(ToString::to_string).unwrap_or_default();
        let schema_source = format!("{url} {}", file.is_some());
        let decoder = Decoder::new(Registry::new(&session.client, remote.as_ref())).with_file(file);
        Ok(Decoding {
            decoder: decoder.exhaustive(plain_values == PlainValues::Text),
            plain_values,
            schema_source,
        })
    }
}
