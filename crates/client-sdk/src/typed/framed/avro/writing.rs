//! Writes the text of a decimal type as the bytes of an Avro decimal, which is all that `apache-avro` accepts for one.
//!
//! [`Converted`] passes a value on to `apache-avro`, and follows the schema to know which strings are decimals. Where it cannot be sure of
//! the branch of a union, it converts nothing, and `apache-avro` refuses the string.

use apache_avro::Schema as Mapping;
use apache_avro::schema::NamesRef;
use serde::ser::{self, Error as _, Serialize, Serializer};

use super::{UNION_OF_RECORDS, decimal_of};

/// A value with its type in the schema.
pub(super) struct Converted<'a, T: ?Sized>(Place<'a>, &'a T);

impl<'a, T> Converted<'a, T> {
    pub(super) fn new(mapping: &'a Mapping, names: &'a NamesRef<'a>, value: &'a T) -> Self {
        Converted(Place { mapping, names }, value)
    }
}

impl<T: Serialize + ?Sized> Serialize for Converted<'_, T> {
    fn serialize<S: Serializer>(&self, inner: S) -> Result<S::Ok, S::Error> {
        self.1.serialize(self.0.around(inner))
    }
}

#[derive(Clone, Copy)]
struct Place<'a> {
    /// Never a reference. `null` if it is unknown.
    mapping: &'a Mapping,
    names: &'a NamesRef<'a>,
}

impl<'a> Place<'a> {
    fn around<S>(self, inner: S) -> Converter<'a, S> {
        Converter { inner, place: self, next: 0 }
    }

    fn at(self, mapping: Option<&'a Mapping>) -> Self {
        let mapping = match mapping {
            Some(Mapping::Ref { name }) => self.names.get(name).copied(),
            other => other,
        };
        Place { mapping: mapping.unwrap_or(&Mapping::Null), ..self }
    }

    fn branches(self) -> impl Iterator<Item = Self> {
        let branches = if let Mapping::Union(union) = self.mapping { union.variants() } else { &[] };
        branches.iter().map(move |branch| self.at(Some(branch)))
    }

    fn branch(self, index: u32) -> Self {
        self.branches().nth(index as usize).unwrap_or(self.at(None))
    }

    /// The index of the only branch that `fits`.
    fn only_branch(self, fits: impl Fn(&Mapping) -> bool) -> Option<u32> {
        let mut fitting = self.branches().zip(0..).filter(|(branch, _)| fits(branch.mapping));
        fitting.next().filter(|_| fitting.next().is_none()).map(|(_, index)| index)
    }

    /// This type, or if it is a union, the only branch that `fits`.
    fn narrowed(self, fits: impl Fn(&Mapping) -> bool) -> Self {
        self.only_branch(fits).map_or(self, |index| self.branch(index))
    }

    fn record(self, name: &str) -> Self {
        self.narrowed(|it| matches!(it, Mapping::Record(record) if record.name.name() == name))
    }

    fn field(self, index: usize) -> Self {
        let Mapping::Record(record) = self.mapping else { return self.at(None) };
        self.at(record.fields.get(index).map(|field| &field.schema))
    }

    /// `usize::MAX` if there is no such field.
    fn position(self, name: &str) -> usize {
        let Mapping::Record(record) = self.mapping else { return usize::MAX };
        record.lookup.get(name).copied().unwrap_or(usize::MAX)
    }

    /// The type of the items of an array, or of the values of a map.
    fn item(self) -> Self {
        self.at(match self.mapping {
            Mapping::Array(array) => Some(&array.items),
            Mapping::Map(map) => Some(&map.types),
            _ => None,
        })
    }
}

struct Bytes(Vec<u8>);

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

/// Stands before a serializer of `apache-avro`, or before one for the parts of a value.
struct Converter<'a, S> {
    inner: S,
    place: Place<'a>,
    /// The index of the record's field that comes next.
    next: usize,
}

macro_rules! unchanged {
    ($($method:ident($($argument:ident: $kind:ty),*))*) => {$(
        fn $method(self, $($argument: $kind),*) -> Result<S::Ok, S::Error> {
            self.inner.$method($($argument),*)
        }
    )*};
}

impl<'a, S: Serializer> Serializer for Converter<'a, S> {
    type Ok = S::Ok;
    type Error = S::Error;
    type SerializeSeq = Converter<'a, S::SerializeSeq>;
    type SerializeTuple = Tuple<'a, S::SerializeTuple>;
    type SerializeTupleStruct = Converter<'a, S::SerializeTupleStruct>;
    type SerializeTupleVariant = Converter<'a, S::SerializeTupleVariant>;
    type SerializeMap = Converter<'a, S::SerializeMap>;
    type SerializeStruct = Converter<'a, S::SerializeStruct>;
    type SerializeStructVariant = Converter<'a, S::SerializeStructVariant>;

    unchanged! {
        serialize_bool(value: bool) serialize_char(value: char) serialize_bytes(value: &[u8])
        serialize_i8(value: i8) serialize_i16(value: i16) serialize_i32(value: i32) serialize_i64(value: i64) serialize_i128(value: i128)
        serialize_u8(value: u8) serialize_u16(value: u16) serialize_u32(value: u32) serialize_u64(value: u64) serialize_u128(value: u128)
        serialize_f32(value: f32) serialize_f64(value: f64)
        serialize_none() serialize_unit() serialize_unit_struct(name: &'static str)
        serialize_unit_variant(name: &'static str, index: u32, variant: &'static str)
    }

    fn serialize_str(self, text: &str) -> Result<S::Ok, S::Error> {
        let takes_text =
            |it: &Mapping| matches!(it, Mapping::String | Mapping::Uuid(_)) || decimal_of(it).is_some();
        let branch = self.place.only_branch(takes_text);
        let Some(decimal) = decimal_of(self.place.narrowed(takes_text).mapping) else {
            return self.inner.serialize_str(text);
        };
        let bytes = Bytes(decimal.encode(text).map_err(S::Error::custom)?);
        match branch {
            Some(index) => self.inner.serialize_newtype_variant("", index, "", &bytes),
            None => bytes.serialize(self.inner),
        }
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        self.inner.serialize_some(&Converted(self.place.narrowed(|it| !matches!(it, Mapping::Null)), value))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        self.inner.serialize_newtype_struct(name, &Converted(self.place.record(name).field(0), value))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        let branch = self.place.branch(index);
        let is_wrapper = matches!(branch.mapping, Mapping::Record(record) if record.fields.len() == 1
            && record.name.name() == variant
            && record.attributes.get(UNION_OF_RECORDS) == Some(&true.into()));
        let place = if is_wrapper { branch.field(0) } else { branch };
        self.inner.serialize_newtype_variant(name, index, variant, &Converted(place, value))
    }

    fn serialize_seq(self, len: Option<usize>) -> Result<Self::SerializeSeq, S::Error> {
        let place = self.place.narrowed(|it| matches!(it, Mapping::Array(_)));
        Ok(place.around(self.inner.serialize_seq(len)?))
    }

    fn serialize_tuple(self, len: usize) -> Result<Self::SerializeTuple, S::Error> {
        let has_len = |it: &Mapping| matches!(it, Mapping::Record(record) if record.fields.len() == len);
        let place = if len == 1 { self.place } else { self.place.narrowed(has_len) };
        Ok(Tuple { parts: place.around(self.inner.serialize_tuple(len)?), is_record: len != 1 })
    }

    fn serialize_tuple_struct(
        self,
        name: &'static str,
        len: usize,
    ) -> Result<Self::SerializeTupleStruct, S::Error> {
        Ok(self.place.record(name).around(self.inner.serialize_tuple_struct(name, len)?))
    }

    fn serialize_tuple_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Self::SerializeTupleVariant, S::Error> {
        Ok(self.place.branch(index).around(self.inner.serialize_tuple_variant(name, index, variant, len)?))
    }

    /// A struct with flattened fields comes this way too.
    fn serialize_map(self, len: Option<usize>) -> Result<Self::SerializeMap, S::Error> {
        let place = self.place.narrowed(|it| matches!(it, Mapping::Map(_) | Mapping::Record(_)));
        Ok(place.around(self.inner.serialize_map(len)?))
    }

    fn serialize_struct(self, name: &'static str, len: usize) -> Result<Self::SerializeStruct, S::Error> {
        Ok(self.place.record(name).around(self.inner.serialize_struct(name, len)?))
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Self::SerializeStructVariant, S::Error> {
        Ok(self.place.branch(index).around(self.inner.serialize_struct_variant(name, index, variant, len)?))
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

impl<'a, S> Converter<'a, S> {
    fn next_field(&mut self) -> Place<'a> {
        self.next += 1;
        self.place.field(self.next - 1)
    }
}

/// A tuple of one element has the type of that element, and any other is a record.
struct Tuple<'a, S> {
    parts: Converter<'a, S>,
    is_record: bool,
}

impl<S: ser::SerializeTuple> ser::SerializeTuple for Tuple<'_, S> {
    type Ok = S::Ok;
    type Error = S::Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), S::Error> {
        let place = if self.is_record { self.parts.next_field() } else { self.parts.place };
        self.parts.inner.serialize_element(&Converted(place, value))
    }

    fn end(self) -> Result<S::Ok, S::Error> {
        self.parts.inner.end()
    }
}

/// Implements these traits for the parts of a value, with the same methods.
macro_rules! parts {
    ($($kind:ident),+ => $methods:tt) => { $(parts!(@ $kind $methods);)+ };
    (@ $kind:ident { $($methods:tt)* }) => {
        impl<S: ser::$kind> ser::$kind for Converter<'_, S> {
            type Ok = S::Ok;
            type Error = S::Error;

            $($methods)*

            fn end(self) -> Result<S::Ok, S::Error> {
                self.inner.end()
            }
        }
    };
}

parts!(SerializeSeq => {
    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), S::Error> {
        self.inner.serialize_element(&Converted(self.place.item(), value))
    }
});

parts!(SerializeTupleStruct, SerializeTupleVariant => {
    fn serialize_field<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), S::Error> {
        let place = self.next_field();
        self.inner.serialize_field(&Converted(place, value))
    }
});

parts!(SerializeStruct, SerializeStructVariant => {
    fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), S::Error> {
        self.inner.serialize_field(name, &Converted(self.place.field(self.place.position(name)), value))
    }

    fn skip_field(&mut self, name: &'static str) -> Result<(), S::Error> {
        self.inner.skip_field(name)
    }
});

parts!(SerializeMap => {
    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), S::Error> {
        if let Mapping::Record(_) = self.place.mapping {
            let name = serde_json::to_value(key).map_err(S::Error::custom)?;
            self.next = self.place.position(name.as_str().unwrap_or_default());
        }
        self.inner.serialize_key(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), S::Error> {
        let is_record = matches!(self.place.mapping, Mapping::Record(_));
        let place = if is_record { self.place.field(self.next) } else { self.place.item() };
        self.inner.serialize_value(&Converted(place, value))
    }
});
