//! Pairs of schemas with the verdicts and texts that were recorded from Confluent's registry.

use ottla_schema::limits::Steps;
use ottla_schema::{Error, Policy, Schema, SchemaType};
use serde::Deserialize;
use serde_json::value::RawValue;

#[derive(Deserialize)]
struct Evolution<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    change: String,
    #[serde(borrow)]
    old: &'a RawValue,
    #[serde(borrow)]
    new: &'a RawValue,
    backward: bool,
    forward: bool,
    plain: Option<String>,
    normalized: Option<String>,
}

#[test]
fn avro_evolves_as_recorded() {
    check(SchemaType::Avro);
}

#[test]
fn protobuf_evolves_as_recorded() {
    check(SchemaType::Protobuf);
}

#[test]
fn json_schema_evolves_as_recorded() {
    check(SchemaType::Json);
}

fn check(kind: SchemaType) {
    let (mut pairs, mut report) = (0, Vec::new());
    for (number, line) in (1..).zip(include_str!("../fixtures/evolutions.jsonl").lines()) {
        let evolution: Evolution<'_> = serde_json::from_str(line).expect("each line is an evolution");
        if evolution.kind == kind.name() {
            pairs += 1;
            let found =
                differences(kind, &evolution).unwrap_or_else(|error| vec![format!("refused: {error}")]);
            report.extend(found.iter().map(|found| format!("line {number}, {}: {found}", evolution.change)));
        }
    }
    assert!(
        pairs > 0 && report.is_empty(),
        "{}\n{} differences in {pairs} pairs",
        report.join("\n"),
        report.len()
    );
}

fn differences(kind: SchemaType, evolution: &Evolution<'_>) -> Result<Vec<String>, Error> {
    let (old, new) = (register(kind, evolution.old)?, register(kind, evolution.new)?);
    let mut differences = Vec::new();
    for (level, reader, writer, compatible) in
        [("backward", &new, &old, evolution.backward), ("forward", &old, &new, evolution.forward)]
    {
        let reasons = reader.incompatibilities(writer, Policy::Strict, &mut Steps::default())?;
        if reasons.is_empty() != compatible {
            differences.push(format!("{level} should be {compatible}, and the reasons are {reasons:?}"));
        }
    }
    for (form, recorded, text) in [
        ("plain", &evolution.plain, new.canonical_text()),
        ("normalized", &evolution.normalized, new.normalized_text()),
    ] {
        if let Some(recorded) = recorded.as_ref().filter(|recorded| **recorded != text) {
            differences.push(format!("the {form} text\n  should be {recorded:?}\n  and is    {text:?}"));
        }
    }
    Ok(differences)
}

/// Protobuf stands in the file as a string, the others as the JSON that they are.
fn register(kind: SchemaType, raw: &RawValue) -> Result<Schema, Error> {
    let text = match kind {
        SchemaType::Protobuf => serde_json::from_str(raw.get()).expect("Protobuf is a string"),
        SchemaType::Avro | SchemaType::Json => raw.get().to_owned(),
    };
    let schema = Schema::parse(kind, &text, &[])?;
    schema.check_new()?;
    Ok(schema)
}
