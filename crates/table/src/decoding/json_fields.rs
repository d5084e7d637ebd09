//! The fields for which inference has found no single type, so that their cells are JSON.

use ottla_schema::infer::Inferred;
use serde_json::Value;

/// Their paths in the records, such as `lines[].sku`. A `*` stands for the keys of a map.
pub(crate) fn json_fields(inferred: &Inferred) -> Vec<String> {
    let mut paths = Vec::new();
    if let Some(text) = inferred.json_schema(inferred.version()) {
        collect(
            &serde_json::from_str(&text).expect("an inferred schema is JSON of limited depth"),
            "",
            &mut paths,
        );
    }
    paths
}

fn collect(schema: &Value, path: &str, paths: &mut Vec<String>) {
    let member = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
    // A value that is not an object is stored in the column of this name.
    let own = if path.is_empty() { "value" } else { path };
    if schema.get("type").is_none() {
        paths.push(own.to_owned());
    } else if let Some(element) = schema.get("items") {
        collect(element, &format!("{own}[]"), paths);
    } else if let Some(entry) = schema.get("additionalProperties") {
        collect(entry, &format!("{own}.*"), paths);
    } else if let Some(fields) = schema["properties"].as_object() {
        fields.iter().for_each(|(name, field)| collect(field, &member(name), paths));
    }
}
