//! Parses JSON to a [`Value`] in one pass. serde_json cannot provide the digits of a number without parsing
//! each level of nesting again.

use std::borrow::Cow;

use super::Value;
use super::value::unique;
use crate::fault::Fault;
use crate::limits::{ValueBudget, deeper};

pub(super) fn document(bytes: &[u8]) -> Result<Value<'_>, Fault> {
    let mut parser = Parser::new(bytes)?;
    let value = parser.value(0)?;
    parser.end().map(|()| value)
}

/// A scalar, or the opening bracket of a list or an object.
pub(crate) enum Token<'a> {
    Null,
    Bool,
    Number(&'a str),
    String(Cow<'a, str>),
    List,
    Object,
}

/// Besides building values, it can walk through a text without allocating memory for them.
pub(crate) struct Parser<'a> {
    text: &'a str,
    bytes: &'a [u8],
    position: usize,
    budget: ValueBudget,
}

impl<'a> Parser<'a> {
    /// Skips a byte order mark.
    pub(crate) fn new(bytes: &'a [u8]) -> Result<Self, Fault> {
        let text =
            str::from_utf8(bytes).map_err(|_| Fault::invalid("it is not JSON: it is not UTF-8 text"))?;
        Ok(Self::at(text, text.len() - text.trim_start_matches('\u{feff}').len()))
    }

    pub(crate) fn at(text: &'a str, position: usize) -> Self {
        Self { text, bytes: text.as_bytes(), position, budget: ValueBudget::of(text.as_bytes()) }
    }

    pub(crate) fn position(&self) -> usize {
        self.position
    }

    /// Fails unless only spaces are left.
    pub(crate) fn end(&mut self) -> Result<(), Fault> {
        self.skip_spaces();
        if self.position < self.bytes.len() { Err(self.expected("the end")) } else { Ok(()) }
    }

    pub(crate) fn is_at_object(&mut self) -> bool {
        self.skip_spaces() == b'{'
    }

    pub(crate) fn token(&mut self) -> Result<Token<'a>, Fault> {
        self.budget.take(1)?;
        match self.skip_spaces() {
            b'"' => self.string().map(Token::String),
            b'-' | b'0'..=b'9' => self.number().map(Token::Number),
            b'{' => self.word("{", Token::Object),
            b'[' => self.word("[", Token::List),
            b't' => self.word("true", Token::Bool),
            b'f' => self.word("false", Token::Bool),
            _ => self.word("null", Token::Null),
        }
    }

    /// Within a list, whether an element follows. Otherwise it takes the closing bracket.
    pub(crate) fn has_element(&mut self, is_first: bool) -> Result<bool, Fault> {
        self.has_more(b']', is_first)
    }

    /// Within an object, whether a key follows. Otherwise it takes the closing bracket.
    pub(crate) fn has_member(&mut self, is_first: bool) -> Result<bool, Fault> {
        self.has_more(b'}', is_first)
    }

    /// Takes a key and its colon.
    #[inline]
    pub(crate) fn key(&mut self) -> Result<Cow<'a, str>, Fault> {
        if self.skip_spaces() != b'"' {
            return Err(self.expected("a key"));
        }
        let key = self.string()?;
        self.skip_spaces();
        if self.take(b':') { Ok(key) } else { Err(self.expected("a colon")) }
    }

    /// Takes a value, with the same limits as for building it. Returns the opposite of [`Value::is_empty`].
    pub(crate) fn skip(&mut self, depth: usize) -> Result<bool, Fault> {
        let is_object = match self.token()? {
            Token::Null => return Ok(false),
            Token::Bool | Token::Number(_) | Token::String(_) => return Ok(true),
            Token::List => false,
            Token::Object => true,
        };
        let (depth, mut is_first, mut has_scalar) = (deeper(depth)?, true, false);
        while self.has_more(if is_object { b'}' } else { b']' }, std::mem::take(&mut is_first))? {
            if is_object {
                self.key()?;
            }
            has_scalar |= self.skip(depth)?;
        }
        Ok(has_scalar)
    }

    fn value(&mut self, depth: usize) -> Result<Value<'a>, Fault> {
        self.budget.take(1)?;
        match self.skip_spaces() {
            b'"' => Ok(Value::String(self.string()?)),
            b'-' | b'0'..=b'9' => {
                let text = self.number()?;
                Ok(text.parse().map_or(Value::Number(text.into()), Value::Int))
            }
            b'{' => self.object(deeper(depth)?),
            b'[' => self.array(deeper(depth)?),
            b't' => self.word("true", Value::Bool(true)),
            b'f' => self.word("false", Value::Bool(false)),
            _ => self.word("null", Value::Null),
        }
    }

    fn object(&mut self, depth: usize) -> Result<Value<'a>, Fault> {
        let mut members = Vec::with_capacity(if depth == 1 { 10 } else { 0 });
        self.position += 1;
        while self.has_member(members.is_empty())? {
            let member = (self.key()?, self.value(depth)?);
            self.push(&mut members, member);
        }
        Ok(Value::Map(unique(members)))
    }

    fn array(&mut self, depth: usize) -> Result<Value<'a>, Fault> {
        let mut items = Vec::new();
        self.position += 1;
        while self.has_element(items.is_empty())? {
            let item = self.value(depth)?;
            self.push(&mut items, item);
        }
        Ok(Value::List(items))
    }

    /// An only element gets no spare capacity, which would quadruple the memory of deeply nested values.
    #[inline]
    fn push<T>(&self, elements: &mut Vec<T>, element: T) {
        if elements.capacity() == 0 && self.peek() != b',' {
            elements.reserve_exact(1);
        }
        elements.push(element);
    }

    /// Takes the closing bracket, or the comma before the next element.
    fn has_more(&mut self, end: u8, is_first: bool) -> Result<bool, Fault> {
        self.skip_spaces();
        if self.take(end) {
            return Ok(false);
        }
        if is_first || self.take(b',') {
            Ok(true)
        } else {
            Err(self.expected("a comma or a closing bracket"))
        }
    }

    fn word<T>(&mut self, word: &str, value: T) -> Result<T, Fault> {
        if !self.bytes[self.position..].starts_with(word.as_bytes()) {
            return Err(self.expected("a value"));
        }
        self.position += word.len();
        Ok(value)
    }

    fn number(&mut self) -> Result<&'a str, Fault> {
        let start = self.position;
        self.take(b'-');
        if !self.take(b'0') {
            self.digits()?;
        }
        if self.take(b'.') {
            self.digits()?;
        }
        if self.take(b'e') || self.take(b'E') {
            self.position += usize::from(matches!(self.peek(), b'+' | b'-'));
            self.digits()?;
        }
        Ok(&self.text[start..self.position])
    }

    fn digits(&mut self) -> Result<(), Fault> {
        let start = self.position;
        while self.peek().is_ascii_digit() {
            self.position += 1;
        }
        if self.position == start { Err(self.expected("a digit")) } else { Ok(()) }
    }

    fn string(&mut self) -> Result<Cow<'a, str>, Fault> {
        self.position += 1;
        let mut text = Cow::Borrowed(self.unescaped());
        while !self.take(b'"') {
            // Consecutive escapes are decoded together, since two may form one character. JavaScript writes
            // half of such a pair when it truncates a string, which must not hide the other fields.
            let mut units = Vec::new();
            while self.take(b'\\') {
                units.push(self.escape().ok_or_else(|| self.expected("an escape sequence"))?);
            }
            if units.is_empty() {
                return Err(self.expected("the end of the string"));
            }
            let text = text.to_mut();
            text.extend(char::decode_utf16(units).map(|unit| unit.unwrap_or(char::REPLACEMENT_CHARACTER)));
            text.push_str(self.unescaped());
        }
        Ok(text)
    }

    /// Takes the text before the next quote, backslash or control character.
    fn unescaped(&mut self) -> &'a str {
        const ONES: u64 = u64::MAX / 255;
        let start = self.position;
        // Eight bytes at a time. The lowest bit that remains in `stops` belongs to the first such byte.
        while let Some(chunk) = self.bytes[self.position..].first_chunk() {
            let word = u64::from_le_bytes(*chunk);
            let quotes = (word ^ (ONES * u64::from(b'"'))).wrapping_sub(ONES);
            let backslashes = (word ^ (ONES * u64::from(b'\\'))).wrapping_sub(ONES);
            let stops = (quotes | backslashes | word.wrapping_sub(ONES * 0x20)) & !word & (ONES * 0x80);
            self.position += stops.trailing_zeros() as usize / 8;
            if stops != 0 {
                break;
            }
        }
        while !matches!(self.peek(), b'"' | b'\\' | ..0x20) {
            self.position += 1;
        }
        &self.text[start..self.position]
    }

    fn escape(&mut self) -> Option<u16> {
        let (unit, size) = match self.peek() {
            b'u' => {
                let digits = self.text.get(self.position + 1..self.position + 5)?;
                (u16::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'))?, 5)
            }
            letter => (b"\"\\/\x08\x0c\n\r\t"[b"\"\\/bfnrt".iter().position(|it| *it == letter)?].into(), 1),
        };
        self.position += size;
        Some(unit)
    }

    /// The next byte, or 0 at the end. JSON never contains that byte.
    #[inline]
    fn peek(&self) -> u8 {
        if self.position < self.bytes.len() { self.bytes[self.position] } else { 0 }
    }

    #[inline]
    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == byte;
        self.position += usize::from(is_next);
        is_next
    }

    /// Returns the byte after the spaces.
    #[inline]
    fn skip_spaces(&mut self) -> u8 {
        while matches!(self.peek(), b' ' | b'\t' | b'\r' | b'\n') {
            self.position += 1;
        }
        self.peek()
    }

    fn expected(&self, what: &str) -> Fault {
        Fault::invalid(format_args!("it is not JSON: expected {what} at byte {}", self.position + 1))
    }
}
