//! The JSON texts from which types are inferred.
//!
//! A parsed value can take a hundred times the memory of its text. So the sample stays text, and a value is only
//! its position in that text.

use std::borrow::Cow;

use crate::Error;
use crate::fault::Fault;
use crate::typed::Value;
use crate::typed::parse::{Parser, Token};

/// Longer values are never ignored.
const IGNORED_BYTES_MAX: usize = 1024;

/// Where a value or a key begins in a sample.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Position(u32);

#[derive(Default)]
pub struct Sample {
    /// Valid JSON documents, each followed by a line break.
    text: String,
    pub(super) records: Vec<Position>,
    is_ignored: Option<fn(&Value<'_>) -> bool>,
}

impl Sample {
    /// A sample in which a top-level member counts as null if `is_ignored` accepts its value.
    pub fn ignoring(is_ignored: fn(&Value<'_>) -> bool) -> Sample {
        Sample { is_ignored: Some(is_ignored), ..Sample::default() }
    }

    /// Fails for the same reasons as [`Value::parse_json`].
    pub fn add(&mut self, json: &[u8]) -> Result<(), Error> {
        let mut parser = Parser::new(json)?;
        let text = str::from_utf8(&json[parser.position()..]).expect("the parser has checked it");
        parser.skip(0)?;
        parser.end()?;
        if u32::try_from(self.text.len() + text.len() + 1).is_err() {
            return Err(Error::Limit("it is too large: the sample would exceed 4 GiB".to_owned()));
        }
        self.records.push(Position(self.text.len() as u32));
        self.text.reserve(text.len() + 1);
        self.append(text)?;
        self.text.push('\n');
        Ok(())
    }

    /// The number of values.
    pub fn count(&self) -> usize {
        self.records.len()
    }

    fn append(&mut self, text: &str) -> Result<(), Fault> {
        let (mut parser, mut copied, mut is_first) = (Parser::at(text, 0), 0, true);
        if let Some(is_ignored) = self.is_ignored
            && matches!(parser.token()?, Token::Object)
        {
            while parser.has_member(std::mem::take(&mut is_first))? {
                parser.key()?;
                let start = parser.position();
                parser.skip(1)?;
                let value = &text.as_bytes()[start..parser.position()];
                if value.len() <= IGNORED_BYTES_MAX && is_ignored(&Value::parse_json(value)?) {
                    self.text.extend([&text[copied..start], "null"]);
                    copied = parser.position();
                }
            }
        }
        self.text.push_str(&text[copied..]);
        Ok(())
    }

    pub(super) fn parser(&self, at: Position) -> Parser<'_> {
        Parser::at(&self.text, at.0 as usize)
    }

    pub(super) fn token(&self, value: Position) -> Token<'_> {
        valid(self.parser(value).token())
    }

    pub(super) fn is_empty(&self, value: Position) -> bool {
        !valid(self.parser(value).skip(0))
    }

    /// The index of the record that contains a position.
    pub(super) fn record_of(&self, at: Position) -> usize {
        self.records.partition_point(|start| *start <= at) - 1
    }

    /// The name and the value of the member that has this key.
    pub(super) fn member(&self, key: Position) -> (Cow<'_, str>, Position) {
        let mut parser = self.parser(key);
        (valid(parser.key()), position(&parser))
    }

    /// The elements of those values that are lists.
    pub(super) fn elements(&self, values: &[Position]) -> Vec<Position> {
        let mut elements = Vec::new();
        for value in values {
            let (mut parser, mut is_first) = (self.parser(*value), true);
            let is_list = matches!(valid(parser.token()), Token::List);
            while is_list && valid(parser.has_element(std::mem::take(&mut is_first))) {
                elements.push(position(&parser));
                valid(parser.skip(0));
            }
        }
        elements
    }

    /// If the value is an object, calls `each` with each member's key and name, and whether its value is empty.
    pub(super) fn for_members(&self, value: Position, mut each: impl FnMut(Position, &str, bool)) {
        let (mut parser, mut is_first) = (self.parser(value), true);
        let is_object = matches!(valid(parser.token()), Token::Object);
        while is_object && valid(parser.has_member(std::mem::take(&mut is_first))) {
            each(position(&parser), &valid(parser.key()), !valid(parser.skip(0)));
        }
    }
}

fn position(parser: &Parser<'_>) -> Position {
    Position(parser.position() as u32)
}

fn valid<T>(result: Result<T, Fault>) -> T {
    result.expect("a sample has only valid JSON")
}
