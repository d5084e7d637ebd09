//! The words, strings and signs of a file, without its comments.

use std::fmt::Display;

use crate::Error;

/// How much of a user's word an error repeats.
const QUOTED_CHARS_MAX: usize = 40;

pub(super) struct Tokens<'a> {
    text: &'a str,
    /// It begins with a token, is empty, or is a comment without an end.
    rest: &'a str,
}

/// Names with their dots and numbers with their signs are all words.
pub(super) fn in_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '.' | '-' | '+')
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let mut tokens = Self { text, rest: text.trim_start_matches('\u{feff}') };
        tokens.advance(0);
        tokens
    }

    fn advance(&mut self, bytes: usize) {
        self.rest = &self.rest[bytes..];
        loop {
            self.rest = self.rest.trim_ascii_start();
            if self.rest.starts_with("//") {
                self.rest = self.rest.trim_start_matches(|character| !matches!(character, '\n' | '\r'));
            } else if let Some((_, rest)) =
                self.rest.strip_prefix("/*").and_then(|rest| rest.split_once("*/"))
            {
                self.rest = rest;
            } else {
                return;
            }
        }
    }

    pub(super) fn bytes_left(&self) -> usize {
        self.rest.len()
    }

    pub(super) fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    /// Empty if something else comes next.
    pub(super) fn peek_word(&self) -> &'a str {
        &self.rest[..self.rest.find(|character| !in_word(character)).unwrap_or(self.rest.len())]
    }

    pub(super) fn at_string(&self) -> bool {
        matches!(self.peek(), Some('"' | '\''))
    }

    pub(super) fn take(&mut self, sign: char) -> bool {
        let found = self.rest.starts_with(sign);
        if found {
            self.advance(sign.len_utf8());
        }
        found
    }

    pub(super) fn take_word(&mut self, word: &str) -> bool {
        let found = self.rest.strip_prefix(word).is_some_and(|rest| !rest.starts_with(in_word));
        if found {
            self.advance(word.len());
        }
        found
    }

    pub(super) fn sign(&mut self, sign: char) -> Result<(), Error> {
        if self.take(sign) { Ok(()) } else { Err(self.expected(format_args!("'{sign}'"))) }
    }

    pub(super) fn word(&mut self, what: &str) -> Result<&'a str, Error> {
        self.prefix(self.peek_word(), what)
    }

    /// A word up to its next dot.
    pub(super) fn part(&mut self) -> Result<&'a str, Error> {
        let end = self.rest.find(|character| character == '.' || !in_word(character));
        self.prefix(&self.rest[..end.unwrap_or(self.rest.len())], "a name")
    }

    fn prefix(&mut self, word: &'a str, what: &str) -> Result<&'a str, Error> {
        if word.is_empty() {
            return Err(self.expected(what));
        }
        self.advance(word.len());
        Ok(word)
    }

    pub(super) fn integer(&mut self) -> Result<i32, Error> {
        let word = self.peek_word();
        let number = match word.strip_prefix("0x").or_else(|| word.strip_prefix("0X")) {
            Some(digits) => i32::from_str_radix(digits, 16),
            None => word.parse(),
        };
        let number = number.map_err(|_| self.expected("a number of 32 bits"))?;
        self.advance(word.len());
        Ok(number)
    }

    /// Strings that follow each other are one.
    pub(super) fn string(&mut self) -> Result<String, Error> {
        if !self.at_string() {
            return Err(self.expected("a string in quotes"));
        }
        let mut text = String::new();
        while let Some(quote @ ('"' | '\'')) = self.peek() {
            let mut rest = &self.rest[1..];
            loop {
                let end = rest.find([quote, '\\']).ok_or_else(|| self.error("this string has no end"))?;
                text.push_str(&rest[..end]);
                let closed = rest[end..].starts_with(quote);
                rest = &rest[end + 1..];
                if closed {
                    break;
                }
                let (character, bytes) =
                    escape(rest).ok_or_else(|| self.error("this string has a broken escape"))?;
                text.push(character);
                rest = &rest[bytes..];
            }
            self.advance(self.rest.len() - rest.len());
        }
        Ok(text)
    }

    pub(super) fn expected(&self, what: impl Display) -> Error {
        let found = match (self.peek(), self.peek_word()) {
            (None, _) => "the end".to_owned(),
            _ if self.rest.starts_with("/*") => "a comment without an end".to_owned(),
            (Some(sign), "") => format!("{sign:?}"),
            (_, word) => format!("'{word:.QUOTED_CHARS_MAX$}'"),
        };
        self.error(format_args!("expected {what}, found {found}"))
    }

    pub(super) fn error(&self, problem: impl Display) -> Error {
        let before = &self.text[..self.text.len() - self.rest.len()];
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|character| *character != '\n').count() + 1;
        Error::Invalid(format!("line {line}, column {column}: {problem}"))
    }
}

/// The characters that have a letter of their own after a backslash.
pub(super) const ESCAPES: [(char, char); 10] = [
    ('a', '\x07'),
    ('b', '\x08'),
    ('t', '\t'),
    ('n', '\n'),
    ('v', '\x0b'),
    ('f', '\x0c'),
    ('r', '\r'),
    ('"', '"'),
    ('\'', '\''),
    ('\\', '\\'),
];

/// What the text after a backslash stands for, and how many of its bytes say so.
fn escape(text: &str) -> Option<(char, usize)> {
    let first = text.chars().next()?;
    let (start, radix, digits_max) = match first {
        'x' | 'X' => (1, 16, 2),
        '0'..='7' => (0, 8, 3),
        _ => {
            let known = ESCAPES.iter().find(|(letter, _)| *letter == first);
            return Some((known.map_or(first, |(_, character)| *character), first.len_utf8()));
        }
    };
    let end =
        start + text[start..].chars().take(digits_max).take_while(|digit| digit.is_digit(radix)).count();
    Some((char::from_u32(u32::from_str_radix(&text[start..end], radix).ok()?)?, end))
}
