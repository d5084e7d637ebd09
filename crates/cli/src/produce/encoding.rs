//! `produce --schema`: turns keys and values that are JSON into records of a schema.

use anyhow::{Context, Result, anyhow, bail};
use clap::{Args, value_parser};
use ottla_admin::names::nearest_subject;
use ottla_admin::record_json::ParsedRecord;
use ottla_admin::schemas::{Encoder, Part, rules};

use crate::failure::{NOT_FOUND, NotFound, did_you_mean, exit_code};
use crate::session::Session;

#[derive(Debug, Args)]
pub struct EncodingArgs {
    /// Reads values as JSON and encodes them with the latest schema of this subject
    #[arg(long, value_name = "SUBJECT")]
    schema: Option<String>,
    /// The version of --schema to use instead of the latest
    #[arg(long, value_name = "NUMBER", requires = "schema", value_parser = value_parser!(i32).range(1..))]
    schema_version: Option<i32>,
    /// The Protobuf message type for --schema; by default the first one
    #[arg(long, value_name = "NAME", requires = "schema")]
    message: Option<String>,
    /// Like --schema, for keys
    #[arg(long, value_name = "SUBJECT")]
    key_schema: Option<String>,
    /// The version of --key-schema to use instead of the latest
    #[arg(long, value_name = "NUMBER", requires = "key_schema", value_parser = value_parser!(i32).range(1..))]
    key_schema_version: Option<i32>,
    /// The Protobuf message type for --key-schema
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
    /// Encodes records without running their subject's rules, so that no field is masked, encrypted or validated
    #[arg(long)]
    skip_rules: bool,
}

#[derive(Debug, Default)]
pub struct Encoding(Vec<(Part, Encoder)>);

impl EncodingArgs {
    pub fn has_key_schema(&self) -> bool {
        self.key_schema.is_some()
    }

    /// Fetches the schemas.
    ///
    /// # Errors
    /// There is no registry, or no such subject or version; the subject has rules.
    pub async fn start(&self, session: &Session) -> Result<Encoding> {
        if self.schema.is_none() && self.key_schema.is_none() {
            return Ok(Encoding::default());
        }
        let (registry, mut encoders) = (session.registry()?, Vec::new());
        for (part, subject, version, message) in [
            (Part::Key, &self.key_schema, self.key_schema_version, &self.key_message),
            (Part::Value, &self.schema, self.schema_version, &self.message),
        ] {
            let Some(subject) = subject else { continue };
            let encoder = Encoder::new(&registry, subject, version, message.as_deref()).await;
            let encoder = encoder.map_err(anyhow::Error::from);
            if encoder.as_ref().is_err_and(|error| exit_code(error) == NOT_FOUND)
                && let Some(meant) = nearest_subject(&registry, subject).await
            {
                bail!(NotFound(format!("subject {subject} does not exist{}", did_you_mean(Some(&meant)))));
            }
            let encoder = encoder?;
            if !self.skip_rules
                && let Some(rule) = rules::of_subject(&registry, subject, version).await?
            {
                bail!(
                    "{rule}: use a serializer that runs rules, or --skip-rules to write the input as it is"
                );
            }
            encoders.push((part, encoder));
        }
        Ok(Encoding(encoders))
    }
}

impl Encoding {
    pub fn parts(&self) -> Vec<Part> {
        self.0.iter().map(|(part, _)| *part).collect()
    }

    pub fn has_value(&self) -> bool {
        self.0.iter().any(|(part, _)| *part == Part::Value)
    }

    /// What is null stays so.
    ///
    /// # Errors
    /// A key or value that does not fit its schema.
    pub fn encode(&self, record: &mut ParsedRecord) -> Result<()> {
        for (part, encoder) in &self.0 {
            // Readers would prefer it to the id in the bytes.
            record.headers.retain(|(name, _)| name != part.header().as_bytes());
            let content = match part {
                Part::Key => &mut record.key,
                Part::Value => &mut record.value,
            };
            let Some(bytes) = content else { continue };
            let Encoder { subject, version, .. } = encoder;
            let unfit = || format!("the {} does not match version {version} of {subject}", part.name());
            *bytes = encoder
                .encode(&ottla_protocol::text::decode(bytes).with_context(unfit)?)
                .map_err(|why| anyhow!(why))
                .with_context(unfit)?;
        }
        Ok(())
    }
}
