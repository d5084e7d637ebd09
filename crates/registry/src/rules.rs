//! Rule sets, by which serializers check, mask or encrypt fields. The registry keeps them, and runs none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

use crate::lenient;
use crate::limits::{Limit, RULE_SET_BYTES_MAX};
use crate::response::{Code, Refusal};

const NAME_CHARACTERS_MAX: usize = 256;
const MIGRATION_MODES: [&str; 3] = ["UPGRADE", "DOWNGRADE", "UPDOWN"];
const RECORD_MODES: [&str; 3] = ["WRITE", "READ", "WRITEREAD"];

/// A stored rule set. What another registry has written is handed on as it is, even if we do not understand it.
#[derive(Clone, Debug)]
pub(crate) struct RuleSet {
    json: Arc<Value>,
    rules: Option<Arc<Rules>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Rules {
    #[serde(rename = "migrationRules")]
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "lenient::or_default")]
    migration: Vec<Rule>,
    #[serde(rename = "domainRules")]
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "lenient::or_default")]
    domain: Vec<Rule>,
    #[serde(rename = "encodingRules")]
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "lenient::or_default")]
    encoding: Vec<Rule>,
    #[serde(rename = "enableAt", skip_serializing_if = "Option::is_none")]
    enable_at: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    #[serde(deserialize_with = "lenient::scalar")]
    name: String,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "lenient::scalar")]
    doc: String,
    kind: Option<String>,
    mode: Option<String>,
    #[serde(rename = "type", deserialize_with = "lenient::scalar")]
    executor: String,
    #[serde(skip_serializing_if = "BTreeSet::is_empty", deserialize_with = "lenient::or_default")]
    tags: BTreeSet<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "lenient::texts")]
    params: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "lenient::scalar")]
    expr: String,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "lenient::scalar")]
    on_success: String,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "lenient::scalar")]
    on_failure: String,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "lenient::optional")]
    disabled: Option<bool>,
}

impl RuleSet {
    /// The rule set of a request.
    pub(crate) fn checked(json: &Value) -> Result<Self, Refusal> {
        if bytes(json) > RULE_SET_BYTES_MAX {
            let message = format!("the rule set takes more than {RULE_SET_BYTES_MAX} bytes");
            return Err(Refusal::beyond(Limit::Schema, message));
        }
        let rules = Rules::read(json).and_then(|rules| rules.check().map(|()| rules));
        let invalid = |why| Code::InvalidRuleSet.because(format!("the rule set is invalid: {why}"));
        Ok(Self::stored(json!(rules.map_err(invalid)?)))
    }

    fn stored(json: Value) -> Self {
        let mut rules = Rules::read(&json).ok();
        for rule in rules.iter_mut().flat_map(Rules::lists_mut).flatten() {
            rule.disabled.get_or_insert(false);
        }
        Self { json: json.into(), rules: rules.map(Arc::new) }
    }

    /// The rules of `later` come last, and replace those of their names.
    pub(crate) fn merge(&self, later: &Self) -> Result<Self, Refusal> {
        let unknown =
            |why| Code::InvalidRuleSet.because(format!("a stored rule set cannot be merged: {why}"));
        let mut merged = Rules::read(&self.json).map_err(unknown)?;
        let mut later = Rules::read(&later.json).map_err(unknown)?;
        for (list, more) in merged.lists_mut().into_iter().zip(later.lists_mut()) {
            let names: BTreeSet<_> = more.iter().map(|rule| &rule.name).collect();
            list.retain(|rule| !names.contains(&rule.name));
            list.append(more);
        }
        merged.enable_at = later.enable_at.or(merged.enable_at);
        Ok(Self::stored(json!(merged)))
    }

    /// The `type` of each rule, such as CEL.
    pub(crate) fn executors(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().flat_map(|rules| rules.all()).map(|rule| rule.executor.as_str())
    }

    pub(crate) fn bytes(&self) -> usize {
        bytes(&self.json)
    }

    /// What the GUID takes of it.
    pub(crate) fn hashed(&self) -> String {
        let Some(rules) = &self.rules else { return self.json.to_string() };
        let mut text = String::new();
        for rule in rules.all() {
            let head = [&rule.name, &rule.doc].into_iter().chain(&rule.kind).chain(&rule.mode);
            let params = rule.params.iter().flat_map(|(key, value)| [key, value]);
            let texts = head.chain([&rule.executor]).chain(&rule.tags).chain(params);
            text.extend(texts.chain([&rule.expr, &rule.on_success, &rule.on_failure]).map(String::as_str));
            text.extend((rule.disabled == Some(true)).then_some('\u{1}'));
        }
        text + rules.enable_at.as_deref().unwrap_or_default()
    }
}

impl PartialEq for RuleSet {
    fn eq(&self, other: &Self) -> bool {
        self.rules == other.rules && (self.rules.is_some() || self.json == other.json)
    }
}

impl Eq for RuleSet {}

impl Serialize for RuleSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Value::serialize(&self.json, serializer)
    }
}

impl<'de> Deserialize<'de> for RuleSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Value::deserialize(deserializer).map(Self::stored)
    }
}

impl Rules {
    /// Fills in the defaults, since not every serializer knows them.
    fn read(json: &Value) -> Result<Self, String> {
        if !json.is_object() {
            return Err("it must be a JSON object".to_owned());
        }
        let mut rules = Self::deserialize(json).map_err(|error| error.to_string())?;
        for rule in rules.lists_mut().into_iter().flatten() {
            rule.kind.get_or_insert_with(|| "TRANSFORM".to_owned());
            rule.mode.get_or_insert_with(|| "WRITEREAD".to_owned());
        }
        Ok(rules)
    }

    fn all(&self) -> impl Iterator<Item = &Rule> {
        self.migration.iter().chain(&self.domain).chain(&self.encoding)
    }

    fn lists_mut(&mut self) -> [&mut Vec<Rule>; 3] {
        [&mut self.migration, &mut self.domain, &mut self.encoding]
    }

    fn check(&self) -> Result<(), String> {
        let mut names = BTreeSet::new();
        for (index, rule) in self.all().enumerate() {
            if !is_name(&rule.name) {
                return Err(format!(
                    "rule {} needs a `name` of up to {NAME_CHARACTERS_MAX} letters, digits, _ and -, which begins with a letter or _",
                    index + 1
                ));
            }
            if !names.insert(&rule.name) {
                return Err(format!("two rules have the name {}", rule.name));
            }
            let modes = if index < self.migration.len() { MIGRATION_MODES } else { RECORD_MODES };
            rule.check(modes).map_err(|why| format!("rule {}: {why}", rule.name))?;
        }
        one_of("enableAt", self.enable_at.as_deref(), &["ALL", "CLIENT", "GATEWAY", "SERVER", "NONE"])
    }
}

impl Rule {
    fn check(&self, modes @ [.., both_ways]: [&str; 3]) -> Result<(), String> {
        one_of("kind", self.kind.as_deref(), &["TRANSFORM", "CONDITION"])?;
        one_of("mode", self.mode.as_deref(), &modes)?;
        if self.executor.is_empty() {
            return Err("it needs a `type`".to_owned());
        }
        let has_two_actions = self.on_success.contains(',') || self.on_failure.contains(',');
        if has_two_actions && self.mode.as_deref() != Some(both_ways) {
            return Err(format!("two actions need the mode {both_ways}"));
        }
        Ok(())
    }
}

fn is_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|it| it.is_alphanumeric() || matches!(it, '_' | '-'))
        && name.chars().count() <= NAME_CHARACTERS_MAX
}

fn one_of(key: &str, value: Option<&str>, allowed: &[&str]) -> Result<(), String> {
    match value {
        Some(value) if !allowed.contains(&value) => {
            Err(format!("`{key}` must be one of {}", allowed.join(", ")))
        }
        _ => Ok(()),
    }
}

/// Each value counts with what it takes to hold one. The depth is bounded by its parser.
fn bytes(json: &Value) -> usize {
    let content = match json {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(bytes).sum(),
        Value::Object(members) => members.iter().map(|(key, value)| key.len() + bytes(value)).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    };
    size_of::<Value>() + content
}
