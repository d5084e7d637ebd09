//! The bodies of requests. Unknown fields are ignored.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::config::{self, Config};
use crate::definition::{Metadata, Reference};
use crate::lenient::{self, Scalar};
use crate::limits::BODY_BYTES_MAX;
use crate::response::{Code, Refusal};
use crate::rules::RuleSet;

const CONTENT_TYPES: [&str; 4] = [
    crate::CONTENT_TYPE,
    "application/vnd.schemaregistry+json",
    "application/json",
    "application/octet-stream",
];

pub(crate) fn read<T: DeserializeOwned>(content_type: Option<&str>, body: &[u8]) -> Result<Box<T>, Refusal> {
    let media_type = content_type.and_then(|text| text.split(';').next()).map(str::trim);
    if media_type.is_some_and(|given| !CONTENT_TYPES.iter().any(|known| known.eq_ignore_ascii_case(given))) {
        let message = format!("the Content-Type must be {} or application/json", crate::CONTENT_TYPE);
        return Err(Code::WrongContentType.because(message));
    }
    if body.len() > BODY_BYTES_MAX {
        let message = format!("the request has {} bytes, and may have {BODY_BYTES_MAX}", body.len());
        return Err(Code::TooLarge.because(message));
    }
    match body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body).trim_ascii() {
        b"" | b"null" => Err(Code::NoBody.because("the request needs a body")),
        object @ [b'{', ..] => serde_json::from_slice(object)
            .map_err(|error| Code::BadRequest.because(format!("the request's body cannot be read: {error}"))),
        _ => Err(Code::BadRequest.because("the request's body must be a JSON object in UTF-8")),
    }
}

/// A schema to register, look up or test.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Submission {
    #[serde(deserialize_with = "lenient::scalar")]
    pub(crate) schema: String,
    pub(crate) schema_type: Option<String>,
    #[serde(deserialize_with = "lenient::or_default")]
    pub(crate) references: Vec<Reference>,
    pub(crate) metadata: Option<Metadata>,
    pub(crate) rule_set: Option<Value>,
    /// A negative one is none.
    #[serde(deserialize_with = "lenient::optional")]
    pub(crate) id: Option<i32>,
    /// 0 for any, -1 for the latest.
    #[serde(deserialize_with = "lenient::scalar")]
    pub(crate) version: i32,
}

impl Submission {
    pub(crate) fn is_empty(&self) -> bool {
        self.schema.trim().is_empty()
    }
}

/// Absent keeps a setting, and null removes it.
type Update<T> = Option<Option<T>>;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ConfigUpdate {
    #[serde(deserialize_with = "lenient::present")]
    pub(crate) alias: Update<String>,
    #[serde(deserialize_with = "lenient::present")]
    alias_for_deks: Update<String>,
    #[serde(deserialize_with = "lenient::present")]
    normalize: Update<Scalar<bool>>,
    #[serde(deserialize_with = "lenient::present")]
    validate_fields: Update<Scalar<bool>>,
    #[serde(deserialize_with = "lenient::present")]
    validate_new_schemas: Update<Scalar<bool>>,
    #[serde(deserialize_with = "lenient::present")]
    validate_rules: Update<Scalar<bool>>,
    #[serde(deserialize_with = "lenient::present")]
    compatibility: Update<String>,
    #[serde(deserialize_with = "lenient::present")]
    compatibility_policy: Update<String>,
    #[serde(deserialize_with = "lenient::present")]
    compatibility_group: Update<String>,
    #[serde(deserialize_with = "lenient::present")]
    default_metadata: Update<Metadata>,
    #[serde(deserialize_with = "lenient::present")]
    override_metadata: Update<Metadata>,
    #[serde(deserialize_with = "lenient::present")]
    default_rule_set: Update<Value>,
    #[serde(deserialize_with = "lenient::present")]
    override_rule_set: Update<Value>,
}

impl ConfigUpdate {
    pub(crate) fn onto(self, old: Config) -> Result<Config, Refusal> {
        fn named<T: DeserializeOwned>(update: Update<String>, old: Option<T>) -> Result<Option<T>, Refusal> {
            let Some(name) = update else { return Ok(old) };
            let setting = name.as_deref().map(config::from_name).transpose();
            setting.map_err(|error| Code::InvalidLevel.because(format!("invalid compatibility: {error}")))
        }
        let flag = |update: Update<Scalar<bool>>, old| update.map_or(old, |flag| flag.map(|flag| flag.0));
        let rules = |update: Update<Value>, old| {
            update.map_or(Ok(old), |json| json.as_ref().map(RuleSet::checked).transpose())
        };
        Ok(Config {
            alias: self.alias.unwrap_or(old.alias),
            alias_for_deks: self.alias_for_deks.unwrap_or(old.alias_for_deks),
            normalize: flag(self.normalize, old.normalize),
            validate_fields: flag(self.validate_fields, old.validate_fields),
            validate_new_schemas: flag(self.validate_new_schemas, old.validate_new_schemas),
            validate_rules: flag(self.validate_rules, old.validate_rules),
            compatibility_level: named(self.compatibility, old.compatibility_level)?,
            compatibility_policy: named(self.compatibility_policy, old.compatibility_policy)?,
            compatibility_group: self.compatibility_group.unwrap_or(old.compatibility_group),
            default_metadata: self.default_metadata.unwrap_or(old.default_metadata),
            override_metadata: self.override_metadata.unwrap_or(old.override_metadata),
            default_rule_set: rules(self.default_rule_set, old.default_rule_set)?,
            override_rule_set: rules(self.override_rule_set, old.override_rule_set)?,
        })
    }
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct ModeUpdate {
    #[serde(default, deserialize_with = "lenient::present")]
    pub(crate) mode: Update<String>,
}
