//! Masks secrets: SASL tokens, SCRAM credentials, and settings with passwords.

use ottla_protocol::ids::Uuid;
use ottla_protocol::schema::{FieldSchema, Schema, Type};

use crate::tree::{Node, Value};

/// Fields of bytes that always contain secrets. The last six are sent between controllers and brokers, and stored by
/// them. They contain the cluster's metadata, including credentials and settings, in undecoded form.
const SECRET_FIELDS: [&str; 11] = [
    "AuthBytes",
    "Salt",
    "SaltedPassword",
    "StoredKey",
    "ServerKey",
    "Entry",
    "Piece",
    "Records",
    "RequestBody",
    "ResponseBody",
    "Payload",
];

/// Parts of the names of secret settings, of both brokers and clients.
const SECRET_SETTINGS: [&str; 9] = [
    "password",
    "passphrase",
    "secret",
    "jaas",
    "credential",
    "token",
    "certificate",
    "ottla.first.users",
    "user.info",
];

/// The topic of Kafka's metadata log, which contains credentials and settings: its name and its id.
const METADATA_TOPIC: &str = "__cluster_metadata";
const METADATA_TOPIC_ID: Uuid = Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);

/// Masks the secrets in `nodes` and in their parts.
pub(crate) fn mask(nodes: &mut [Node]) {
    mask_of(nodes, None, false);
}

/// Implements [`mask`]. `array` is the name of the array whose elements these are, if any. `is_metadata` makes all
/// records secret.
fn mask_of(nodes: &mut [Node], array: Option<&'static str>, is_metadata: bool) {
    let names_metadata = |node: &Node| match node.value {
        Value::Uuid(id) => id == METADATA_TOPIC_ID,
        _ => node.text() == Some(METADATA_TOPIC),
    };
    let is_metadata = is_metadata || nodes.iter().any(names_metadata);
    let is_setting = nodes
        .iter()
        .any(|node| node.label.name() == Some("Name") && node.text().is_some_and(is_secret_setting));
    for node in nodes {
        let size = node.span.len();
        let name = node.label.name().or(array).unwrap_or_default();
        let is_secret = match &node.value {
            Value::Bytes(_) | Value::Text(_) if SECRET_FIELDS.contains(&name) => true,
            Value::Text(_) => is_setting && name == "Value",
            Value::Batches(_) => is_metadata,
            _ => false,
        };
        match &mut node.value {
            value if is_secret => *value = Value::Masked(size),
            Value::Struct(nodes) => mask_of(nodes, None, is_metadata),
            Value::Array(nodes) => mask_of(nodes, Some(name), is_metadata),
            Value::Message(message) => mask_of(&mut message.nodes, None, is_metadata),
            _ => {}
        }
    }
}

/// Whether the value of this setting is a secret. The name may be spelled as a variable.
pub(crate) fn is_secret_setting(name: &str) -> bool {
    let name = name.to_ascii_lowercase().replace('_', ".");
    name.ends_with(".key")
        || name.ends_with(".key.pem")
        || SECRET_SETTINGS.iter().any(|word| name.contains(word))
}

/// Whether a secret is assigned anywhere in this line: in a part of a JAAS entry that has lost its backslash, behind `export`, or
/// among Java's options.
pub(crate) fn is_secret_text(line: &str) -> bool {
    let mut names = line.rsplit('=').skip(1).filter_map(|before| before.split_whitespace().next_back());
    names.any(|name| name.starts_with("user_") || is_secret_setting(name))
}

/// Whether messages with this schema may contain secrets. If so, undecoded bytes are not shown either.
pub(crate) fn may_hold_secrets(schema: &Schema) -> bool {
    schema.name.starts_with("Envelope") || fields_may(schema.fields)
}

fn fields_may(fields: &[FieldSchema]) -> bool {
    let named = |name: &str| fields.iter().any(|f| f.name == name && matches!(f.ty, Type::Str));
    named("Name") && named("Value")
        || fields.iter().any(|field| match field.ty {
            Type::Struct(schema) => fields_may(schema.fields),
            Type::Bytes => SECRET_FIELDS.contains(&field.name),
            _ => false,
        })
}
