mod bounds;
mod evolution;
mod patterns;
mod records;
mod registration;

use serde_json::Value;

use super::*;

const V4: &str = "http://json-schema.org/draft-04/schema#";
const V2019: &str = "https://json-schema.org/draft/2019-09/schema";
const V2020: &str = "https://json-schema.org/draft/2020-12/schema";

fn register(schema: &Value, imports: &[Import<'_>]) -> Result<Schema, Error> {
    let schema = Schema::parse(&schema.to_string(), imports)?;
    schema.check_new()?;
    Ok(schema)
}

fn schema(json: &Value) -> Schema {
    register(json, &[]).unwrap_or_else(|error| panic!("{json}: {error}"))
}

fn reasons(reader: &Value, writer: &Value, policy: Policy) -> Result<Vec<String>, Error> {
    let found = schema(reader).incompatibilities(&schema(writer), policy, &mut Steps::default())?;
    Ok(found.iter().map(ToString::to_string).collect())
}

fn validate(schema: &Schema, record: &Value) -> Result<(), Error> {
    schema.validate(record.to_string().as_bytes())
}
