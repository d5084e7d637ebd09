//! How a record names its schema: in the first bytes of its key or value, or in a header.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use md5::{Digest as _, Md5};

use crate::Error;

pub const KEY_HEADER: &str = "__key_schema_id";
pub const VALUE_HEADER: &str = "__value_schema_id";

/// The same for a schema in every registry and context.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Guid(pub [u8; 16]);

impl Guid {
    /// `references` are names, subjects and versions. `parts` are the texts of its metadata and of its rule set, if it has them.
    pub fn of<'a>(
        canonical_text: &str,
        references: impl IntoIterator<Item = (&'a str, &'a str, i32)>,
        parts: impl IntoIterator<Item = String>,
    ) -> Self {
        let mut hash = Md5::new_with_prefix(canonical_text);
        for (name, subject, version) in references {
            hash = hash.chain_update(name).chain_update(subject).chain_update(version.to_be_bytes());
        }
        for part in parts {
            hash = hash.chain_update([1]).chain_update(part);
        }
        Self(hash.finalize().into())
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hex = format!("{:032x}", u128::from_be_bytes(self.0));
        write!(f, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
    }
}

impl FromStr for Guid {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let guid =
            u128::from_str_radix(&text.replace('-', ""), 16).ok().map(|number| Self(number.to_be_bytes()));
        guid.filter(|guid| guid.to_string().eq_ignore_ascii_case(text))
            .ok_or_else(|| Error::Invalid("it is no GUID".to_owned()))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    Id(i32),
    Guid(Guid),
}

impl SchemaId {
    /// A key or value that begins with this id.
    pub fn frame(self, body: &[u8]) -> Vec<u8> {
        match self {
            Self::Id(id) => [&[0], &id.to_be_bytes()[..], body].concat(),
            Self::Guid(guid) => [&[1], &guid.0[..], body].concat(),
        }
    }

    fn split(bytes: &[u8]) -> Option<(Self, &[u8])> {
        match bytes.split_first()? {
            (0, rest) => rest.split_first_chunk().map(|(id, body)| (Self::Id(i32::from_be_bytes(*id)), body)),
            (1, rest) => rest.split_first_chunk().map(|(guid, body)| (Self::Guid(Guid(*guid)), body)),
            _ => None,
        }
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Guid(guid) => guid.fmt(f),
        }
    }
}

/// The schema that a key or value names, and its body as [`crate::Schema`] takes it. `header` is the value of the record's last
/// [`KEY_HEADER`] or [`VALUE_HEADER`], which goes first.
pub fn split<'a>(header: Option<&[u8]>, payload: &'a [u8]) -> Option<(SchemaId, Cow<'a, [u8]>)> {
    let Some(header) = header else { return SchemaId::split(payload).map(|(id, body)| (id, body.into())) };
    let (id, indexes) = SchemaId::split(header)?;
    Some((id, if indexes.is_empty() { payload.into() } else { [indexes, payload].concat().into() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_goes_before_the_payload_and_lends_it_the_message_indexes() {
        let (id, guid) = (SchemaId::Id(7), SchemaId::Guid(Guid([9; 16])));
        let payload = id.frame(b"body");
        assert_eq!(split(None, &payload), Some((id, b"body".into())));
        assert_eq!(split(Some(&guid.frame(b"")), &payload), Some((guid, payload.as_slice().into())));
        assert_eq!(split(Some(&guid.frame(b"\0")), b"body"), Some((guid, b"\0body".into())));
        for nameless in [&b""[..], b"\0\0\0\0", b"\x01short", b"text of some length"] {
            assert_eq!(split(None, nameless), None);
        }
    }

    #[test]
    fn a_guid_is_read_only_as_it_is_printed() {
        let text = "00112233-4455-6677-8899-aabbccddeeff";
        assert_eq!(text.to_uppercase().parse::<Guid>().unwrap().to_string(), text);
        assert!(text.replace('-', "").parse::<Guid>().is_err() && text[1..].parse::<Guid>().is_err());
    }
}
