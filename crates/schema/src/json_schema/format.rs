//! The values of `format` that Confluent's serializers check. From draft 2019-09 on, a format is only a remark.

use std::sync::LazyLock;

use boon::{Compiler, SchemaIndex, Schemas, SchemeUrlLoader};
use serde_json::{Value, json};

use super::model::Draft;

/// Each with the draft that brought it.
const FORMATS: [(&str, Draft); 12] = [
    ("date-time", Draft::V4),
    ("email", Draft::V4),
    ("hostname", Draft::V4),
    ("ipv4", Draft::V4),
    ("ipv6", Draft::V4),
    ("uri", Draft::V4),
    ("json-pointer", Draft::V6),
    ("uri-reference", Draft::V6),
    ("uri-template", Draft::V6),
    ("date", Draft::V7),
    ("time", Draft::V7),
    ("relative-json-pointer", Draft::V7),
];

/// boon offers its checks only through schemas, so here is one for each format.
static CHECKS: LazyLock<(Schemas, [SchemaIndex; FORMATS.len()])> = LazyLock::new(|| {
    let (mut compiler, mut schemas) = (Compiler::new(), Schemas::new());
    // The default loader reads files. This one knows no scheme.
    compiler.use_loader(Box::new(SchemeUrlLoader::new()));
    compiler.set_default_draft(boon::Draft::V7);
    let indexes = FORMATS.map(|(name, _)| {
        let url = format!("mem://formats/{name}");
        compiler.add_resource(&url, json!({ "format": name })).expect("it is a URL");
        compiler.compile(&url, &mut schemas).expect("it is a schema")
    });
    (schemas, indexes)
});

#[derive(Clone, Copy, Debug)]
pub(super) struct Format(usize);

impl Format {
    pub(super) fn named(name: &str, draft: Draft) -> Option<Self> {
        FORMATS
            .iter()
            .position(|&(known, since)| known == name && since <= draft && !draft.is_modern())
            .map(Self)
    }

    pub(super) fn name(self) -> &'static str {
        FORMATS[self.0].0
    }

    pub(super) fn fits(self, value: &Value) -> bool {
        CHECKS.0.validate(value, CHECKS.1[self.0]).is_ok()
    }
}
