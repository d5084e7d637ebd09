//! Responses, and the errors in them.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

use crate::limits::Limit;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    /// JSON, but for the routes that give a schema's bare text.
    pub body: String,
}

#[derive(Serialize, Deserialize)]
struct ErrorBody {
    error_code: u32,
    message: String,
}

impl Response {
    /// The status is the first three digits of `code`.
    pub fn error(code: u32, message: impl Display) -> Self {
        let status = u16::try_from(if code < 1000 { code } else { code / 100 }).unwrap_or(500);
        Self { status, body: json(&ErrorBody { error_code: code, message: message.to_string() }) }
    }

    /// The words of an error.
    pub fn message(&self) -> Option<String> {
        let body = (self.status >= 400).then_some(&self.body)?;
        serde_json::from_str::<ErrorBody>(body).ok().map(|error| error.message)
    }

    pub(crate) fn of(value: &impl Serialize) -> Self {
        Self::text(json(value))
    }

    pub(crate) fn text(body: String) -> Self {
        Self { status: 200, body }
    }
}

pub(crate) fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all our maps have texts as keys")
}

/// Confluent's, on which clients match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    BadRequest = 400,
    NoRoute = 404,
    WrongMethod = 405,
    WrongContentType = 415,
    NoBody = 422,
    Denied = 40301,
    NoSubject = 40401,
    NoVersion = 40402,
    NoSchema = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    NoConfig = 40408,
    NoMode = 40409,
    Incompatible = 40901,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidLevel = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    TooLarge = 42209,
    InvalidRuleSet = 42210,
    ContextNotEmpty = 42211,
}

impl Code {
    pub(crate) fn because(self, message: impl Into<String>) -> Refusal {
        Refusal { code: self, message: message.into(), limit: None }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Refusal {
    pub(crate) code: Code,
    pub(crate) message: String,
    pub(crate) limit: Option<Limit>,
}

impl Refusal {
    pub(crate) fn beyond(limit: Limit, message: String) -> Self {
        Self { code: Code::TooLarge, message, limit: Some(limit) }
    }

    /// `which` is the schema that the error is about.
    pub(crate) fn of_schema(which: impl Display, error: ottla_schema::Error) -> Self {
        match error {
            ottla_schema::Error::Invalid(reason) => {
                Code::InvalidSchema.because(format!("{which} is invalid: {reason}"))
            }
            ottla_schema::Error::Limit(reason) => {
                Self::beyond(Limit::Schema, format!("{which} is beyond a limit: {reason}"))
            }
        }
    }
}

impl From<Refusal> for Response {
    fn from(refusal: Refusal) -> Self {
        Self::error(refusal.code as u32, refusal.message)
    }
}
