//! The names of subjects and contexts.

use std::fmt;
use std::sync::Arc;

use serde::{Serialize, Serializer};

pub(crate) const DEFAULT_CONTEXT: &str = ".";
/// Its settings hold in every context that has none of its own.
pub(crate) const GLOBAL_CONTEXT: &str = ".__GLOBAL";
/// In place of a context, it stands for all.
pub(crate) const WILDCARD: &str = ":*:";

/// `name` in the default context, `:.context:name` in another. Without a name it is the context itself, which has settings too.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subject(Arc<str>);

impl Subject {
    pub(crate) fn parse(text: &str) -> Self {
        let text = text.trim_start_matches(":.:");
        match text.strip_prefix(":.") {
            Some("") => Self::default(),
            Some(rest) if !rest.contains(':') => Self(format!("{text}:").into()),
            _ => Self(text.into()),
        }
    }

    /// `text` is in `context` unless it names one itself.
    pub(crate) fn within(context: &str, text: &str) -> Self {
        if context == DEFAULT_CONTEXT || text.starts_with(":.") || text.starts_with(WILDCARD) {
            Self::parse(text)
        } else {
            Self(format!(":{context}:{text}").into())
        }
    }

    pub(crate) fn of_context(context: &str) -> Self {
        Self::within(context, "")
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// With its leading dot.
    pub(crate) fn context(&self) -> &str {
        self.parts().0
    }

    pub(crate) fn name(&self) -> &str {
        self.parts().1
    }

    pub(crate) fn is_context(&self) -> bool {
        self.name().is_empty()
    }

    /// A subject that names no context may stand for those of its name in the others.
    pub(crate) fn has_namesakes(&self) -> bool {
        self.context() == DEFAULT_CONTEXT && !self.is_context()
    }

    fn parts(&self) -> (&str, &str) {
        let qualified = self.0.strip_prefix(':').filter(|rest| rest.starts_with('.'));
        qualified.and_then(|rest| rest.split_once(':')).unwrap_or((DEFAULT_CONTEXT, &self.0))
    }
}

/// For messages.
impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.parts() {
            (DEFAULT_CONTEXT, "") => f.write_str("the default context"),
            (context, "") => write!(f, "context '{}'", context.escape_debug()),
            _ => write!(f, "subject '{}'", self.0.escape_debug()),
        }
    }
}

impl Serialize for Subject {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

/// One version of a subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Place {
    pub(crate) subject: Subject,
    pub(crate) version: i32,
}

impl Place {
    pub(crate) fn new(subject: &Subject, version: i32) -> Self {
        Self { subject: subject.clone(), version }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "version {} of {}", self.version, self.subject)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_has_one_spelling() {
        for (text, spelling, context, name) in [
            ("orders", "orders", ".", "orders"),
            (":.:orders", "orders", ".", "orders"),
            (":.::.eu:a:b", ":.eu:a:b", ".eu", "a:b"),
            (":.eu", ":.eu:", ".eu", ""),
            (":.", "", ".", ""),
            (":eu:orders", ":eu:orders", ".", ":eu:orders"),
        ] {
            let subject = Subject::parse(text);
            assert_eq!((subject.as_str(), subject.context(), subject.name()), (spelling, context, name));
        }
    }
}
