//! `ottla schema infer`.

use std::process::ExitCode;

use anyhow::{Result, anyhow};
use clap::Args;
use ottla_admin::schemas::{Decoder, Registry, SchemaType, Source, layout};
use ottla_table::{Decoding, InferError, Inference, infer_schema};
use serde_json::value::RawValue;

use crate::failure::{NotFound, UNHEALTHY, Unavailable, tell};
use crate::output::{OutputWriter, remark};
use crate::session::connect;
use crate::settings::Settings;

#[derive(Debug, Args)]
pub struct InferArgs {
    /// The topic, whose first and last records are sampled
    topic: String,
    /// Describes the rows in Debezium's change events, as for a table with --upsert
    #[arg(long)]
    upsert: bool,
}

pub async fn run(args: &InferArgs, settings: &Settings, out: &mut OutputWriter) -> Result<ExitCode> {
    let (topic, client) = (&args.topic, connect(settings.client()?).await?);
    let remote = settings.registry.as_ref().map(|remote| remote.complete()).transpose()?;
    let decoding = Decoding::new(Decoder::new(Registry::new(&client, remote.as_ref())), String::new());
    let inference = match infer_schema(&client, decoding, topic, args.upsert).await {
        Err(error @ InferError::Unavailable(_)) => return Err(Unavailable(error.to_string()).into()),
        inference => inference?,
    };
    let Inference { json_schema, warning } = inference
        .ok_or_else(|| NotFound(format!("topic {topic} does not exist, or this user may not describe it")))?;
    let text = match json_schema {
        Ok(text) => text,
        Err(contents) => {
            tell(&anyhow!("cannot infer a schema: the sample of topic {topic} has {contents}"));
            return Ok(ExitCode::from(UNHEALTHY));
        }
    };
    warning.iter().for_each(|warning| remark(&format!("warning: {warning}")));
    if out.is_json() {
        out.json(&RawValue::from_string(text)?)?;
    } else {
        let text = layout(&Source { kind: SchemaType::Json, text, references: Vec::new() });
        out.data(format!("{text}\n").as_bytes())?;
    }
    out.flush()?;
    Ok(ExitCode::SUCCESS)
}
