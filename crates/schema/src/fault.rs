//! Errors that learn on their way out in which field they were found, so that nothing is spent on paths while all is well.

use std::fmt;

use crate::Error;
use crate::json::Json;

/// Characters of a name or value that a message quotes.
const QUOTED_CHARACTERS_MAX: usize = 100;
/// Entries of a list that a message names.
const LISTED_MAX: usize = 8;

#[derive(Debug)]
pub(crate) struct Fault(Box<(Error, Vec<String>)>);

impl Fault {
    #[cold]
    pub(crate) fn invalid(reason: impl fmt::Display) -> Self {
        Error::Invalid(reason.to_string()).into()
    }

    #[cold]
    pub(crate) fn limit(reason: impl fmt::Display) -> Self {
        Error::Limit(reason.to_string()).into()
    }

    #[cold]
    pub(crate) fn in_field(mut self, name: &str) -> Self {
        self.0.1.push(format!(".{}", Short(name)));
        self
    }

    #[cold]
    pub(crate) fn in_item(mut self, index: usize) -> Self {
        self.0.1.push(format!("[{index}]"));
        self
    }

    pub(crate) fn is_limit(&self) -> bool {
        matches!(self.0.0, Error::Limit(_))
    }

    /// The number of fields and items that it lies within.
    pub(crate) fn depth(&self) -> usize {
        self.0.1.len()
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self(Box::new((error, Vec::new())))
    }
}

impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        let (error, mut path) = *fault.0;
        if path.is_empty() {
            return error;
        }
        path.reverse();
        if path.len() > 2 * LISTED_MAX {
            path.splice(LISTED_MAX..path.len() - LISTED_MAX, ["..".to_owned()]);
        }
        let path = path.concat();
        reworded(error, |reason| format!("{}: {reason}", path.strip_prefix('.').unwrap_or(&path)))
    }
}

pub(crate) fn reworded(error: Error, reword: impl FnOnce(String) -> String) -> Error {
    match error {
        Error::Invalid(reason) => Error::Invalid(reword(reason)),
        Error::Limit(reason) => Error::Limit(reword(reason)),
    }
}

/// The beginning of a user's text, without control characters.
pub(crate) struct Short<'a>(pub(crate) &'a str);

impl fmt::Display for Short<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut characters = self.0.chars();
        for character in characters.by_ref().take(QUOTED_CHARACTERS_MAX) {
            if character.is_control() {
                write!(f, "{}", character.escape_default())?;
            } else {
                write!(f, "{character}")?;
            }
        }
        if characters.next().is_some() { f.write_str("...") } else { Ok(()) }
    }
}

pub(crate) fn listed<'a>(mut names: impl Iterator<Item = &'a str>) -> String {
    let mut shown: Vec<_> = names.by_ref().take(LISTED_MAX).map(|name| Short(name).to_string()).collect();
    shown.extend(names.next().map(|_| "...".to_owned()));
    shown.join(", ")
}

/// A value as messages name it.
pub(crate) fn shown(value: &Json) -> String {
    match value {
        Json::Null | Json::Bool(_) => value.to_string(),
        Json::Number(text) => Short(text).to_string(),
        Json::String(text) => format!("\"{}\"", Short(text)),
        Json::Array(_) => "an array".to_owned(),
        Json::Object(_) => "an object".to_owned(),
    }
}
