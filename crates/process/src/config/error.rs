//! Errors in a configuration, with advice on how to correct them.

use std::path::PathBuf;

use super::sources::Source;

/// A value that its key does not accept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadValue {
    /// The key.
    pub key: String,
    /// The given value, or `[hidden]` if it is a secret.
    pub value: String,
    /// Where it was given.
    pub origin: Source,
    /// What is wrong.
    pub reason: String,
    /// What to do.
    pub advice: String,
}

impl std::fmt::Display for BadValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}={} ({}): {}; {}", self.key, self.value, self.origin, self.reason, self.advice)
    }
}

/// A configuration with which a process cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A value that its key does not accept.
    #[error("{0}")]
    BadValue(Box<BadValue>),
    /// The file does not follow the syntax of `server.properties`.
    #[error("{}, line {line}: {reason}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// Counted from 1.
        line: usize,
        /// What is wrong.
        reason: String,
    },
    /// The file cannot be read.
    #[error("cannot read the configuration file {}: {error}; check the path and its permissions, or start without a file to use the defaults", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The system's error.
        error: std::io::Error,
    },
    /// The file is not in an encoding that is supported.
    #[error("cannot read the configuration file {}: {error}", path.display())]
    NotText {
        /// The file.
        path: PathBuf,
        /// The line, and what to do.
        error: ottla_protocol::text::NotText,
    },
    /// A variable or a mounted file of another Kafka image that cannot be followed.
    #[error("{name}: {reason}; {advice}")]
    Convention {
        /// The variable or the file.
        name: String,
        /// What is wrong, without any value that may be a password.
        reason: String,
        /// What to do.
        advice: String,
    },
    /// An `--override` without `=`, or without a key.
    #[error("--override {text}: expected key=value, for example --override log.dirs=/var/lib/ottla")]
    Override {
        /// The given text, without anything that may be a value.
        text: String,
    },
}
