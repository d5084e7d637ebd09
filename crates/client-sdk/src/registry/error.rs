//! Why a registry has given no result.

use std::sync::Arc;

#[derive(Clone, Debug, thiserror::Error)]
pub enum RegistryError {
    /// The cluster has no registry. The text says what to do.
    #[error("{0}")]
    Absent(String),
    /// `status` is that of HTTP, and `code` the registry's `error_code`.
    #[error("{message}")]
    Refused { status: u16, code: i32, message: String },
    #[error("{0}")]
    Unreachable(String),
    /// An answer that is no registry's, or a name or schema that cannot be used.
    #[error("{0}")]
    Unusable(String),
    #[error("{0}")]
    Client(Arc<crate::Error>),
}

impl RegistryError {
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. })
    }

    pub fn is_denied(&self) -> bool {
        matches!(self, Self::Refused { status: 401 | 403, .. })
    }

    /// Whether any other request would fail now, too.
    pub fn is_general(&self) -> bool {
        match self {
            Self::Absent(_) | Self::Unreachable(_) | Self::Client(_) => true,
            Self::Refused { status, .. } => matches!(status, 401 | 429 | 502..),
            Self::Unusable(_) => false,
        }
    }

    /// Whether the same request may succeed later.
    pub(crate) fn is_retriable(&self) -> bool {
        match self {
            Self::Unreachable(_) => true,
            Self::Refused { status, .. } => matches!(status, 408 | 429 | 500 | 502..),
            Self::Client(error) => error.is_retriable(),
            Self::Absent(_) | Self::Unusable(_) => false,
        }
    }

    /// The same kind of error, which first says what it is about.
    #[must_use]
    pub fn about(mut self, what: &str) -> Self {
        if let Self::Refused { message, .. } | Self::Unusable(message) | Self::Unreachable(message) =
            &mut self
        {
            *message = format!("{what}: {message}");
        }
        self
    }
}

impl From<crate::Error> for RegistryError {
    fn from(error: crate::Error) -> Self {
        Self::Client(Arc::new(error))
    }
}
