//! The body of the fuzz target `schema_text`; the tests of `ottla-schema` replay its corpus through the same function.

use ottla_schema::limits::Steps;
use ottla_schema::{Error, Import, Policy, Schema, SchemaType};

/// The input is a schema in any format. After a line `---` comes a second one, which it may refer to as `other`, and is compared with.
pub fn schema_text(data: &[u8]) {
    let Ok(text) = str::from_utf8(data) else { return };
    let (text, other) = text.split_once("\n---\n").map_or((text, None), |(text, other)| (text, Some(other)));
    let import = other.map(|text| Import { name: "other", text });
    for kind in SchemaType::ALL {
        let parse = |text: &str| Schema::parse(kind, text, import.as_slice());
        let Ok(schema) = parse(text) else { continue };
        let is_new = schema.check_new().is_ok();
        for print in [Schema::canonical_text, Schema::normalized_text] {
            let printed = print(&schema);
            match parse(&printed) {
                Ok(again) => assert_eq!(print(&again), printed),
                Err(error) => assert!(!is_new || matches!(error, Error::Limit(_)), "{printed}: {error}"),
            }
        }
        let reasons = |writer| schema.incompatibilities(writer, Policy::Strict, &mut Steps::default());
        for found in reasons(&schema).unwrap_or_default() {
            // As in Java, a field of Avro cannot be read if the writer has both its name and its alias.
            assert!(!is_new || found.reason.contains("by its name and aliases"), "{found}");
        }
        let other = other.and_then(|text| Schema::parse(kind, text, &[]).ok());
        // These may fail, but not panic.
        drop(other.as_ref().map(reasons));
        drop(["resolved", "serialized"].map(|format| schema.formatted_text(format)));
        drop([data, &[0; 8]].map(|body| (schema.validate(body), schema.decode(body))));
        drop(schema.encode("{}", None));
        if let Ok(reader) = ottla_schema::typed::Reader::new(schema.into(), None) {
            drop([data, &[0; 8], &[]].map(|body| reader.read(body).map(|value| value.to_json())));
        }
    }
}
