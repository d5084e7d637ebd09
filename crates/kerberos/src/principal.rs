//! The names of clients and services.

use std::fmt;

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
    pub(crate) fn difference(&self, other: &Self) -> Option<&'static str> {
        let mut pairs = self.components.iter().zip(&other.components);
        match pairs.position(|(one, other)| !one.eq_ignore_ascii_case(other)) {
            Some(0) => Some("service name"),
            None if self.components.len() == other.components.len() => {
                (!self.realm.eq_ignore_ascii_case(&other.realm)).then_some("realm")
            }
            _ => Some("host"),
        }
    }
}

/// Escapes control characters, because unauthenticated clients choose some of these names.
impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.realm.is_empty() { "" } else { "@" };
        let name = format!("{}{separator}{}", self.components.join("/"), self.realm);
        f.pad(&name.escape_debug().to_string())
    }
}
