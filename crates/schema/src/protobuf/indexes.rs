//! The message indexes before a record, which say which message of the file it is: a count, then the path, as zigzag varints.

use std::sync::Arc;

use prost_reflect::prost::encoding::{decode_varint, encode_varint};

use super::model::{File, Message};
use crate::Error;

/// The full name of the message, and what follows the indexes.
pub(super) fn read<'a>(file: &File, mut body: &'a [u8]) -> Result<(String, &'a [u8]), Error> {
    let mut next = || {
        let number = decode_varint(&mut body).ok().filter(|number| number % 2 == 0);
        number
            .and_then(|number| usize::try_from(number / 2).ok())
            .ok_or_else(|| Error::Invalid("it does not begin with message indexes".to_owned()))
    };
    let (mut name, mut messages, count) = (file.package.clone(), &file.declarations.messages, next()?);
    for _ in 0..count.max(1) {
        let index = if count == 0 { 0 } else { next()? };
        let message = messages.get(index).ok_or_else(|| {
            Error::Invalid(format!(
                "its message indexes name a message {index} that the schema does not have"
            ))
        })?;
        if !name.is_empty() {
            name.push('.');
        }
        name.push_str(&message.name);
        messages = &message.declarations.messages;
    }
    Ok((name, body))
}

/// For the message of this name, with or without the package, or else the first.
pub(super) fn write(file: &File, name: Option<&str>) -> Result<Vec<u8>, Error> {
    let messages = &file.declarations.messages;
    let first = messages.first().ok_or_else(|| Error::Invalid("the schema has no message".to_owned()))?;
    let Some(name) = name.map(|name| name.trim_start_matches('.')) else { return Ok(vec![0]) };
    let local = name.strip_prefix(&file.package).and_then(|name| name.strip_prefix('.'));
    let path =
        local.and_then(|name| path(messages, name)).or_else(|| path(messages, name)).ok_or_else(|| {
            Error::Invalid(format!("the schema has no message {name}; its first is {}", first.name))
        })?;
    if path == [0] {
        return Ok(vec![0]);
    }
    let mut bytes = Vec::new();
    for number in std::iter::once(path.len()).chain(path) {
        encode_varint(number as u64 * 2, &mut bytes);
    }
    Ok(bytes)
}

/// Each message with its index. A map's entry that is spelled out takes an index, but is no record.
pub(super) fn layout(messages: &[Arc<Message>]) -> String {
    let records = messages.iter().enumerate().filter(|(_, message)| message.map_entry().is_none());
    let each =
        records.map(|(index, it)| format!("{}={index}({})", it.name, layout(&it.declarations.messages)));
    each.collect::<Vec<_>>().join(",")
}

fn path(mut messages: &[Arc<Message>], name: &str) -> Option<Vec<usize>> {
    let step = |part| {
        let index = messages.iter().position(|message| message.name == part)?;
        messages = &messages[index].declarations.messages;
        Some(index)
    };
    name.split('.').map(step).collect()
}
