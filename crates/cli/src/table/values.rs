//! The arguments that say how values are decoded.

use anyhow::Result;
use clap::{Args, ValueEnum};
use ottla_admin::schemas::{Decoder, Registry};
use ottla_table::{Decoding, PlainValues};

use crate::schema::local::SchemaFileArgs;
use crate::session::Session;

#[derive(Debug, Args)]
pub struct ValueArgs {
    /// The type of a new `value` column, for values without a schema; the default is the table's, or text
    #[arg(long, value_name = "TYPE", value_enum)]
    value_type: Option<ValueType>,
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
        let plain_values = self.value_type.map(|kind| match kind {
            ValueType::Text => PlainValues::Text,
            ValueType::Binary => PlainValues::Binary,
        });
        let (remote, file) = (session.remote()?, self.file.source()?);
        let url = remote.as_ref().map(ToString::to_string).unwrap_or_default();
        let decoder = Decoder::new(Registry::new(&session.client, remote.as_ref()));
        let decoding = Decoding::new(decoder, url).with_plain_values(plain_values);
        Ok(match file {
            Some(file) => decoding.with_file(&file),
            None => decoding,
        })
    }
}
