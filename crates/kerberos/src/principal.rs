//! The names of clients and services.

use std::fmt;

use ottla_protocol::phrases::kerberos::{WRONG_HOST, WRONG_REALM, WRONG_SERVICE_NAME};

/// A name such as `kafka/db1.example.com@EXAMPLE.COM`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal {
    pub components: Vec<String>,
    /// Empty if a setting has omitted it.
    pub realm: String,
}

impl Principal {
    /// Splits a name from a setting.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let (name, realm) = text.rsplit_once('@').unwrap_or((text, ""));
        Self { components: name.split('/').map(str::to_owned).collect(), realm: realm.to_owned() }
    }

    /// The first part in which two service principals differ. Case is ignored, as in Active Directory: the key proves the identity.
    pub(crate) fn difference(&self, other: &Self) -> Option<Mismatch> {
        let mut pairs = self.components.iter().zip(&other.components);
        match pairs.position(|(one, other)| !one.eq_ignore_ascii_case(other)) {
            Some(0) => Some(Mismatch::ServiceName),
            None if self.components.len() == other.components.len() => {
                (!self.realm.eq_ignore_ascii_case(&other.realm)).then_some(Mismatch::Realm)
            }
            _ => Some(Mismatch::Host),
        }
    }
}

/// The first part in which two service principals differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    #[error("{WRONG_SERVICE_NAME}")]
    ServiceName,
    #[error("{WRONG_HOST}")]
    Host,
    #[error("{WRONG_REALM}")]
    Realm,
}

/// Escapes control characters, because unauthenticated clients choose some of these names.
impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.realm.is_empty() { "" } else { "@" };
        let name = format!("{}{separator}{}", self.components.join("/"), self.realm);
        f.pad(&name.escape_debug().to_string())
    }
}
