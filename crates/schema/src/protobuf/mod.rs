//! Protobuf. The parser is ours, since canonical texts keep an order and a spelling that descriptors lose.

mod builtin;
mod compatibility;
mod from_descriptor;
mod indexes;
mod model;
mod names;
mod normalize;
mod parser;
mod pool;
mod printer;
mod records;
mod scan;
mod strict;
#[cfg(test)]
mod tests;
mod to_descriptor;
mod tokens;
pub(crate) mod typed;
mod uses;

use std::sync::{Arc, OnceLock};

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use prost_reflect::DynamicMessage;

use self::model::File;
use self::names::{Names, Scope};
use self::pool::{Pool, WellKnown};
use crate::limits::{SCHEMA_BYTES, Steps};
use crate::{Error, Import, Incompatibility};

#[derive(Debug)]
pub(crate) struct Schema {
    file: Arc<File>,
    /// The file whose messages the records name: this one, unless all it does is to pass one import on.
    of_records: Arc<File>,
    /// Its references and the built-in files, by name.
    others: Vec<(String, Arc<File>)>,
    names: Names,
    package: Scope,
    /// One for each [`WellKnown`].
    pools: [OnceLock<Result<Pool, Error>>; 2],
}

impl Schema {
    pub(crate) fn parse(text: &str, imports: &[Import<'_>]) -> Result<Self, Error> {
        let (file, mut needs_builtin) = read(text)?;
        let mut files = Vec::new();
        for import in imports {
            let (file, needs) = read(import.text).map_err(|error| match error {
                Error::Invalid(reason) => Error::Invalid(format!("its reference {}: {reason}", import.name)),
                limit @ Error::Limit(_) => limit,
            })?;
            files.push((import.name, file));
            needs_builtin |= needs;
        }
        if needs_builtin {
            let builtin =
                builtin::FILES.iter().filter(|(name, _)| imports.iter().all(|import| import.name != name));
            files.splice(..0, builtin.map(|(name, file)| (&**name, Arc::clone(file))));
        }
        let mut names = Names::new();
        for (_, file) in &files {
            names.add(file)?;
        }
        let package = names.add(&file)?;
        let passed_on = match (&*file.public_imports, &*file.declarations.messages) {
            ([only], []) => files.iter().find(|(name, _)| name == only).map(|(_, file)| file),
            _ => None,
        };
        let of_records = Arc::clone(passed_on.unwrap_or(&file));
        let others = files.into_iter().map(|(name, file)| (name.to_owned(), file)).collect();
        Ok(Self { file, of_records, others, names, package, pools: Default::default() })
    }

    pub(crate) fn check_new(&self) -> Result<(), Error> {
        normalize::normalize(&self.file, &self.names, self.package).1
    }

    pub(crate) fn check_compiles(&self) -> Result<(), Error> {
        strict::check(&self.file, &self.others)
    }

    pub(crate) fn canonical_text(&self) -> String {
        printer::print(&self.file)
    }

    pub(crate) fn normalized_text(&self) -> String {
        printer::print(&normalize::normalize(&self.file, &self.names, self.package).0)
    }

    pub(crate) fn formatted_text(&self, format: &str) -> Result<Option<String>, Error> {
        Ok(match &*format.to_ascii_lowercase() {
            "serialized" => {
                let descriptor = builtin::FILE_DESCRIPTOR.clone();
                Some(BASE64_STANDARD.encode(to_descriptor::encode(
                    &self.file,
                    &self.names,
                    self.package,
                    descriptor,
                )))
            }
            "ignore_extensions" => Some(printer::print_without_extensions(&self.file)),
            _ => None,
        })
    }

    pub(crate) fn incompatibilities(
        &self,
        writer: &Self,
        steps: &mut Steps,
    ) -> Result<Vec<Incompatibility>, Error> {
        compatibility::compare(self, writer, steps)
    }

    pub(crate) fn message_layout(&self) -> String {
        indexes::layout(&self.of_records.declarations.messages)
    }

    pub(crate) fn record_name(&self, body: &[u8]) -> Result<String, Error> {
        Ok(indexes::read(&self.of_records, body)?.0)
    }

    pub(crate) fn message_indexes(&self, message: &str) -> Result<Vec<u8>, Error> {
        indexes::write(&self.of_records, Some(message))
    }

    pub(crate) fn split_message<'a>(&self, body: &'a [u8]) -> Result<(String, &'a [u8]), Error> {
        indexes::read(&self.of_records, body)
    }

    pub(crate) fn validate(&self, body: &[u8]) -> Result<(), Error> {
        let (name, bytes) = indexes::read(&self.of_records, body)?;
        records::validate(self.pool(WellKnown::Special)?, &name, bytes)
    }

    pub(crate) fn decode(&self, body: &[u8]) -> Result<String, Error> {
        let ((name, bytes), special) =
            (indexes::read(&self.of_records, body)?, self.pool(WellKnown::Special)?);
        match records::decode(special, &name, bytes) {
            Err(error @ Error::Invalid(_)) => {
                let json = records::decode(self.pool(WellKnown::Plain)?, &name, bytes)?;
                // A `Value` in its plain form would be taken for a `Struct`.
                if records::encode(special, &name, &json).is_ok() { Err(error) } else { Ok(json) }
            }
            result => result,
        }
    }

    pub(crate) fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, Error> {
        let indexes = indexes::write(&self.of_records, message)?;
        let name = self.record_name(&indexes)?;
        let encode = |well_known| records::encode(self.pool(well_known)?, &name, json);
        let bytes =
            encode(WellKnown::Special).or_else(|error| encode(WellKnown::Plain).map_err(|_| error))?;
        Ok([indexes, bytes].concat())
    }

    fn pool(&self, well_known: WellKnown) -> Result<&Pool, Error> {
        let pool = self.pools[well_known as usize].get_or_init(|| Pool::new(&self.names, well_known));
        pool.as_ref().map_err(Error::clone)
    }
}

/// The file in a text or a descriptor, and whether it may name something that is built in.
fn read(text: &str) -> Result<(Arc<File>, bool), Error> {
    let parse =
        |text: &str| Ok((parser::parse(text)?.into(), builtin::ROOTS.iter().any(|root| text.contains(root))));
    parse(text).or_else(|error| {
        let bytes =
            BASE64_STANDARD_NO_PAD.decode(text.trim_ascii().trim_end_matches('=')).map_err(|_| error)?;
        let descriptor =
            DynamicMessage::decode(builtin::FILE_DESCRIPTOR.clone(), &*bytes).map_err(|error| {
                Error::Invalid(format!("it is neither a .proto file nor a descriptor ({error})"))
            })?;
        // By way of its text, so that only what can be read again is stored.
        let text = printer::print(&from_descriptor::file(&descriptor));
        if text.len() > SCHEMA_BYTES {
            return Err(Error::Limit(format!(
                "as text it has {} bytes, and may have {SCHEMA_BYTES}",
                text.len()
            )));
        }
        parse(&text)
    })
}
