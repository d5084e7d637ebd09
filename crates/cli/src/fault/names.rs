//! The names of APIs and errors as arguments: taken in any usual spelling, and completed by shells in one.

use std::ffi::OsStr;
use std::sync::LazyLock;

use clap::builder::{PossibleValue, StringValueParser, TypedValueParser};
use clap::{Arg, Command};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::settings::typed::misspelled;

static APIS: LazyLock<Vec<String>> = LazyLock::new(|| {
    ApiKey::ALL
        .iter()
        .filter(|api| api.advertised_versions().is_some())
        .map(|api| kebab_case(api.name()))
        .collect()
});

#[derive(Clone)]
pub struct ApiName;

#[derive(Clone)]
pub struct ErrorName;

impl TypedValueParser for ApiName {
    type Value = String;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<String, clap::Error> {
        let parse = |text: String| match ApiKey::from_name(&text) {
            Some(_) => Ok(text),
            None => Err(unknown(&text, "APIs", apis(), "produce, fetch or offset-commit")),
        };
        StringValueParser::new().try_map(parse).parse_ref(command, arg, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(apis().map(PossibleValue::new)))
    }
}

impl TypedValueParser for ErrorName {
    type Value = ErrorCode;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<ErrorCode, clap::Error> {
        let parse = |text: String| {
            ErrorCode::from_name(&text)
                .ok_or_else(|| unknown(&text, "errors", errors(), "NOT_ENOUGH_REPLICAS"))
        };
        StringValueParser::new().try_map(parse).parse_ref(command, arg, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(errors().map(PossibleValue::new)))
    }
}

fn apis() -> impl Iterator<Item = &'static str> {
    APIS.iter().map(String::as_str)
}

fn errors() -> impl Iterator<Item = &'static str> {
    ErrorCode::ALL.iter().filter(|code| **code != ErrorCode::None).map(|code| code.name())
}

fn unknown(text: &str, kind: &str, known: impl Iterator<Item = &'static str>, example: &str) -> String {
    match misspelled(text, &known.collect::<Vec<_>>()) {
        Some(near) => format!("not one of Kafka's {kind}: did you mean {near}?"),
        None => format!("not one of Kafka's {kind}: use a value such as {example}"),
    }
}

fn kebab_case(name: &str) -> String {
    let mut kebab = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !kebab.is_empty() {
            kebab.push('-');
        }
        kebab.push(letter.to_ascii_lowercase());
    }
    kebab
}
