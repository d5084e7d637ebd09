//! The ASN.1 conventions of Kerberos, on top of `der`. That crate borrows from its input and does not descend into unused fields. The
//! message types of `picky-krb` are not used, because they reject names that are not ASCII.

use std::time::Duration;

use der::asn1::{AnyRef, GeneralizedTime};
use der::{Decode as _, Encode as _, Tag, TagNumber, Tagged as _};

use crate::Principal;

/// The encoded length of a realm, and of all components of a name together.
const NAME_BYTES_MAX: usize = 1024;

/// A SEQUENCE of explicitly tagged fields, by their numbers. Each getter returns `None` if its field is missing or invalid.
pub(crate) struct Fields<'a>([Option<AnyRef<'a>>; 11]);

impl<'a> Fields<'a> {
    /// Reads `[APPLICATION number] SEQUENCE`, which may be followed by padding.
    pub(crate) fn of_message(number: u32, bytes: &'a [u8]) -> Option<Self> {
        Self::of_application(number, AnyRef::from_der_partial(bytes).ok()?.0)
    }

    fn of_application(number: u32, value: AnyRef<'a>) -> Option<Self> {
        Self::of_sequence(AnyRef::from_der(content(application(number), value)?).ok()?)
    }

    fn of_sequence(value: AnyRef<'a>) -> Option<Self> {
        let (mut rest, mut fields) = (content(Tag::Sequence, value)?, Self([None; 11]));
        while !rest.is_empty() {
            let field;
            (field, rest) = AnyRef::from_der_partial(rest).ok()?;
            let Tag::ContextSpecific { constructed: true, number } = field.tag() else { return None };
            let slot = fields.0.get_mut(number.0 as usize).filter(|slot| slot.is_none())?;
            *slot = Some(AnyRef::from_der(field.value()).ok()?);
        }
        Some(fields)
    }

    /// `Some(None)` if the field is missing.
    pub(crate) fn optional<T>(&self, field: usize, get: fn(&Self, usize) -> Option<T>) -> Option<Option<T>> {
        if self.0[field].is_some() { get(self, field).map(Some) } else { Some(None) }
    }

    pub(crate) fn message(&self, field: usize, number: u32) -> Option<Self> {
        Self::of_application(number, self.0[field]?)
    }

    pub(crate) fn sequence(&self, field: usize) -> Option<Self> {
        Self::of_sequence(self.0[field]?)
    }

    pub(crate) fn integer(&self, field: usize) -> Option<i64> {
        self.0[field]?.decode_as().ok()
    }

    /// Some implementations send large sequence numbers and key versions as negative numbers.
    pub(crate) fn unsigned(&self, field: usize) -> Option<u32> {
        let number = self.integer(field)?;
        u32::try_from(number).or_else(|_| i32::try_from(number).map(i32::cast_unsigned)).ok()
    }

    pub(crate) fn octets(&self, field: usize) -> Option<&'a [u8]> {
        content(Tag::OctetString, self.0[field]?)
    }

    /// The first 32 flags. Flag 0 is the highest bit.
    pub(crate) fn flags(&self, field: usize) -> Option<u32> {
        let bits = content(Tag::BitString, self.0[field]?)?.get(1..)?;
        Some(u32::from_be_bytes(std::array::from_fn(|index| bits.get(index).copied().unwrap_or(0))))
    }

    /// Since 1970.
    pub(crate) fn time(&self, field: usize) -> Option<Duration> {
        Some(self.0[field]?.decode_as::<GeneralizedTime>().ok()?.to_unix_duration())
    }

    /// The realm in this field, with the name in the next one.
    pub(crate) fn principal(&self, field: usize) -> Option<Principal> {
        let short = |tag, value| content(tag, value).filter(|bytes| bytes.len() <= NAME_BYTES_MAX);
        let text = |value| Some(str::from_utf8(short(Tag::GeneralString, value)?).ok()?.to_owned());
        let mut rest = short(Tag::Sequence, self.sequence(field + 1)?.0[1]?)?;
        let mut components = Vec::new();
        while !rest.is_empty() {
            let component;
            (component, rest) = AnyRef::from_der_partial(rest).ok()?;
            components.push(text(component)?);
        }
        Some(Principal { components, realm: text(self.0[field]?)? })
    }
}

/// The contents of a value, if it has this tag.
pub(crate) fn content(tag: Tag, value: AnyRef<'_>) -> Option<&[u8]> {
    (value.tag() == tag).then(|| value.value())
}

pub(crate) fn application(number: u32) -> Tag {
    Tag::Application { constructed: true, number: TagNumber(number) }
}

pub(crate) fn encode(tag: Tag, content: &[u8]) -> Vec<u8> {
    AnyRef::new(tag, content).and_then(|value| value.to_der()).expect("messages are small")
}

pub(crate) fn sequence(fields: &[(u32, Vec<u8>)]) -> Vec<u8> {
    let tag = |number| Tag::ContextSpecific { constructed: true, number: TagNumber(number) };
    let fields: Vec<_> = fields.iter().map(|(number, value)| encode(tag(*number), value)).collect();
    encode(Tag::Sequence, &fields.concat())
}

pub(crate) fn message(number: u32, fields: &[(u32, Vec<u8>)]) -> Vec<u8> {
    encode(application(number), &sequence(fields))
}

pub(crate) fn integer(number: impl Into<i64>) -> Vec<u8> {
    number.into().to_der().expect("every integer can be encoded")
}

pub(crate) fn octets(bytes: &[u8]) -> Vec<u8> {
    encode(Tag::OctetString, bytes)
}

/// Without the fraction of a second.
pub(crate) fn time(since_1970: Duration) -> Vec<u8> {
    let time = GeneralizedTime::from_unix_duration(Duration::from_secs(since_1970.as_secs()));
    time.and_then(|time| time.to_der()).expect("the time was read from the same format")
}
