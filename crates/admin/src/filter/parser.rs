//! A recursive descent parser for filters and paths.

use ottla_protocol::text::printable;

use super::expression::{Node, Operator, Test};
use super::like::Pattern;
use super::literal::{Kind, Literal, parse_number};
use super::path::{Path, Root};

/// Maximum length of a filter or of a list of paths.
pub const FILTER_BYTES_MAX: usize = 16_384;
/// Maximum nesting of parentheses and `not`.
const DEPTH_MAX: usize = 32;
const COLUMNS_MAX: usize = 100;
/// Number of characters that an error shows on each side of its position.
const EXCERPT_CHARACTERS: usize = 40;
/// Each sign with its operator and whether it is negated. Longer signs come before their prefixes.
const SIGNS: [(&str, Operator, bool); 8] = [
    ("<>", Operator::Equal, true),
    ("!=", Operator::Equal, true),
    ("==", Operator::Equal, false),
    ("=", Operator::Equal, false),
    ("<=", Operator::LessOrEqual, false),
    (">=", Operator::GreaterOrEqual, false),
    ("<", Operator::Less, false),
    (">", Operator::Greater, false),
];
const EXPECTED_OPERATOR: &str = "expected an operator (=, <>, <, <=, >, >=, in, between, like, ilike or is)";
const EXPECTED_VALUE: &str = "expected a number, true, false, or text in single quotes";
const EXPECTED_TIME: &str = "expected a time such as '2026-01-31' or '2026-01-31T12:00:00Z'";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message} at position {position}\n{excerpt}")]
pub struct SyntaxError {
    pub message: String,
    /// In characters, counted from 1.
    pub position: usize,
    /// Two lines: the text around the position, and a caret below it.
    pub excerpt: String,
}

pub(super) fn is_name_start(character: char) -> bool {
    character.is_alphabetic() || matches!(character, '_' | '$' | '@')
}

/// Header names often contain hyphens, and the language has no subtraction.
pub(super) fn is_name_character(character: char) -> bool {
    is_name_start(character) || character.is_ascii_digit() || character == '-'
}

pub(super) fn is_reserved(word: &str) -> bool {
    ["and", "or", "not", "null", "true", "false"].iter().any(|reserved| word.eq_ignore_ascii_case(reserved))
}

type Parsed<T> = Result<T, SyntaxError>;

#[derive(Clone, Copy)]
pub(super) struct Parser<'a> {
    text: &'a str,
    /// The unread text. Between tokens, it does not start with white space.
    rest: &'a str,
}

impl<'a> Parser<'a> {
    pub fn new(text: &'a str) -> Parsed<Parser<'a>> {
        if text.len() > FILTER_BYTES_MAX {
            let end = (0..=FILTER_BYTES_MAX).rfind(|at| text.is_char_boundary(*at)).unwrap_or(0);
            return Parser { text, rest: &text[end..] }
                .fail(&format!("the limit of {FILTER_BYTES_MAX} bytes is exceeded"));
        }
        Ok(Parser { text, rest: text.trim_start() })
    }

    pub fn whole_filter(mut self) -> Parsed<Node> {
        let node = self.disjunction(0)?;
        self.finish(node, "expected \"and\", \"or\" or the end of the filter")
    }

    pub fn whole_path(mut self) -> Parsed<Path> {
        let path = self.path()?;
        self.finish(path, "expected the end of the path (other characters need double quotes)")
    }

    pub fn whole_path_list(mut self) -> Parsed<Vec<Path>> {
        let mut paths = vec![self.path()?];
        while self.sign(",") {
            if paths.len() == COLUMNS_MAX {
                return self.fail(&format!("the limit of {COLUMNS_MAX} fields is exceeded"));
            }
            let mut path = self.path()?;
            // Labels become the member names of a JSON object, so different fields need different ones.
            if paths.iter().any(|other| other.label == path.label && *other != path) {
                path.label = path.to_string();
            }
            paths.push(path);
        }
        self.finish(paths, "expected a comma (other characters in a name need double quotes)")
    }

    fn disjunction(&mut self, depth: usize) -> Parsed<Node> {
        let mut nodes = Vec::new();
        while nodes.is_empty() || self.keyword("or") {
            match self.conjunction(depth)? {
                Node::Or(inner) => nodes.extend(inner),
                node => nodes.push(node),
            }
        }
        Ok(if nodes.len() == 1 { nodes.remove(0) } else { Node::Or(nodes) })
    }

    fn conjunction(&mut self, depth: usize) -> Parsed<Node> {
        let mut nodes = Vec::new();
        while nodes.is_empty() || self.keyword("and") {
            match self.term(depth)? {
                Node::And(inner) => nodes.extend(inner),
                node => nodes.push(node),
            }
        }
        Ok(if nodes.len() == 1 { nodes.remove(0) } else { Node::And(nodes) })
    }

    fn term(&mut self, depth: usize) -> Parsed<Node> {
        if depth > DEPTH_MAX {
            return self.fail(&format!("the limit of {DEPTH_MAX} levels of nesting is exceeded"));
        }
        if self.keyword("not") {
            return Ok(Node::Not(Box::new(self.term(depth + 1)?)));
        }
        if self.sign("(") {
            let node = self.disjunction(depth + 1)?;
            return if self.sign(")") { Ok(node) } else { self.fail("expected \"and\", \"or\" or \")\"") };
        }
        let start = *self;
        let Some(literal) = self.optional_literal()? else { return self.predicate() };
        match self.operator() {
            Some((operator, is_negated)) if self.is_at_field() => {
                let path = self.field()?;
                start.check_type(&path, &literal)?;
                Ok(Node::predicate(path, is_negated, Test::Compare(operator.swapped(), literal)))
            }
            _ => start.fail("expected a field name, without quotes or in double quotes"),
        }
    }

    fn predicate(&mut self) -> Parsed<Node> {
        let path = self.field()?;
        if let Some((operator, is_negated)) = self.operator() {
            let test = if self.is_at_field() {
                Test::CompareFields(operator, self.field()?)
            } else {
                Test::Compare(operator, self.literal_for(&path)?)
            };
            return Ok(Node::predicate(path, is_negated, test));
        }
        let is_alone =
            self.rest.is_empty() || self.rest.starts_with(')') || self.is_at("and") || self.is_at("or");
        if is_alone && !path.steps.is_empty() {
            return Ok(Node::predicate(
                path,
                false,
                Test::Compare(Operator::Equal, Literal::new(Kind::Bool, "true")),
            ));
        }
        let has_is = self.keyword("is");
        let is_negated = self.keyword("not");
        let test = if has_is {
            match self.boolean() {
                Some(literal) => Test::Is(literal),
                None if self.keyword("null") => Test::IsNull,
                None => return self.fail("expected null, true or false"),
            }
        } else if self.keyword("in") {
            self.list(&path)?
        } else if self.keyword("between") {
            let low = self.literal_for(&path)?;
            if !self.keyword("and") {
                return self.fail("expected \"and\"");
            }
            Test::Between(Box::new([low, self.literal_for(&path)?]))
        } else if self.keyword("like") {
            self.pattern(false)?
        } else if self.keyword("ilike") {
            self.pattern(true)?
        } else {
            return self.fail(if is_negated {
                "expected in, between, like or ilike"
            } else {
                EXPECTED_OPERATOR
            });
        };
        Ok(Node::predicate(path, is_negated, test))
    }

    fn list(&mut self, path: &Path) -> Parsed<Test> {
        if !self.sign("(") {
            return self.fail("expected a list such as ('a', 'b')");
        }
        let mut list = vec![self.literal_for(path)?];
        while self.sign(",") {
            list.push(self.literal_for(path)?);
        }
        if self.sign(")") { Ok(Test::In(list)) } else { self.fail("expected a comma or \")\"") }
    }

    fn pattern(&mut self, ignores_case: bool) -> Parsed<Test> {
        let start = *self;
        let text = self.string()?;
        let mut escape = None;
        if self.keyword("escape") {
            let start = *self;
            escape =
                Some(self.string()?.parse().or_else(|_error| start.fail("expected a single character"))?);
        } else if text.contains("\\_") || text.contains("\\%") {
            // Databases disagree about whether the backslash is an escape character by default.
            return self.fail("a pattern with \\_ or \\% needs an escape clause such as escape '\\'");
        }
        Pattern::new(&text, escape, ignores_case).map(Test::Like).or_else(|message| start.fail(&message))
    }

    fn operator(&mut self) -> Option<(Operator, bool)> {
        SIGNS
            .into_iter()
            .find(|(sign, ..)| self.sign(sign))
            .map(|(_, operator, is_negated)| (operator, is_negated))
    }

    fn literal_for(&mut self, path: &Path) -> Parsed<Literal> {
        let start = *self;
        let Some(literal) = self.optional_literal()? else { return self.fail(EXPECTED_VALUE) };
        start.check_type(path, &literal).map(|()| literal)
    }

    /// The type of the record's timestamp is known without reading any record.
    fn check_type(&self, path: &Path, literal: &Literal) -> Parsed<()> {
        let is_time = literal.instant.is_some() || literal.number.is_some() || literal.is_time_prefix;
        if path.root == Root::Timestamp && !is_time { self.fail(EXPECTED_TIME) } else { Ok(()) }
    }

    fn optional_literal(&mut self) -> Parsed<Option<Literal>> {
        if self.is_at("null") {
            return self.fail("expected \"is null\" or \"is not null\" instead of a comparison with null");
        }
        let is_time = self.is_at_time();
        if is_time {
            self.advance(self.word().len());
        }
        if self.rest.starts_with('\'') {
            let start = *self;
            let literal = Literal::new(Kind::Text, &self.string()?);
            return if is_time && literal.instant.is_none() {
                start.fail(EXPECTED_TIME)
            } else {
                Ok(Some(literal))
            };
        }
        if !self.is_at_number() {
            return Ok(self.boolean());
        }
        let number = self.leading(|next| is_name_character(next) || matches!(next, '.' | '+' | ':'));
        if parse_number(number).is_none() {
            return self.fail("expected a number, or a time or text in single quotes");
        }
        self.advance(number.len());
        Ok(Some(Literal::new(Kind::Number, number)))
    }

    fn boolean(&mut self) -> Option<Literal> {
        ["true", "false"]
            .into_iter()
            .find(|word| self.keyword(word))
            .map(|word| Literal::new(Kind::Bool, word))
    }

    fn string(&mut self) -> Parsed<String> {
        if !self.rest.starts_with('\'') {
            return self.fail("expected text in single quotes");
        }
        let text = self.quoted()?;
        self.advance(0);
        Ok(text)
    }

    /// Reads from the opening quote, at which the parser must be, to the closing one.
    fn quoted(&mut self) -> Parsed<String> {
        let (start, quote, mut pieces) = (*self, &self.rest[..1], Vec::new());
        while self.take(quote) {
            let Some((piece, rest)) = self.rest.split_once(quote) else {
                return start.fail("unclosed quote");
            };
            pieces.push(piece);
            self.rest = rest;
        }
        Ok(pieces.join(quote))
    }

    fn field(&mut self) -> Parsed<Path> {
        let start = *self;
        if !self.is_at_field() {
            return self.fail("expected a condition such as status = 'PAID'");
        }
        let path = self.path()?;
        if self.rest.starts_with('(') { start.fail("unsupported function call") } else { Ok(path) }
    }

    fn path(&mut self) -> Parsed<Path> {
        // As in JSONPath and jq, these prefixes start at the value.
        let is_field = self.take("$.") || self.take(".") || self.rest.starts_with(['"', '`']);
        let mut names = vec![self.name()?];
        loop {
            if self.take(".") {
                names.push(self.name()?);
            } else if self.take("[") {
                let index = self.leading(|next| next.is_ascii_digit());
                if self.rest.starts_with(['\'', '"']) {
                    names.push(self.quoted()?);
                } else if index.is_empty() {
                    self.take("*");
                } else {
                    self.take(index);
                    names.push(index.to_owned());
                }
                if !self.take("]") {
                    return self.fail("expected an index such as [0]");
                }
            } else {
                self.advance(0);
                return Ok(Path::resolve(names, is_field));
            }
        }
    }

    fn name(&mut self) -> Parsed<String> {
        if self.rest.starts_with(['"', '`']) {
            return self.quoted();
        }
        let word = self.word();
        self.take(word);
        if word.is_empty() { self.fail("expected a field name") } else { Ok(word.to_owned()) }
    }

    fn is_at_field(&self) -> bool {
        self.rest.starts_with(|next| is_name_start(next) || matches!(next, '"' | '`' | '.'))
            && !(is_reserved(self.word()) || self.is_at_number() || self.is_at_time())
    }

    fn is_at_number(&self) -> bool {
        self.rest.trim_start_matches(['-', '+', '.']).starts_with(|next: char| next.is_ascii_digit())
    }

    /// Whether a typed literal such as `date '2026-01-31'` follows.
    fn is_at_time(&self) -> bool {
        (self.is_at("date") || self.is_at("timestamp"))
            && self.rest[self.word().len()..].trim_start().starts_with('\'')
    }

    fn is_at(&self, keyword: &str) -> bool {
        self.word().eq_ignore_ascii_case(keyword)
    }

    fn keyword(&mut self, keyword: &str) -> bool {
        self.is_at(keyword) && self.sign(self.word())
    }

    fn word(&self) -> &'a str {
        self.leading(is_name_character)
    }

    fn leading(&self, belongs: fn(char) -> bool) -> &'a str {
        &self.rest[..self.rest.find(|next| !belongs(next)).unwrap_or(self.rest.len())]
    }

    /// Consumes `sign` and the white space after it, if it comes next.
    fn sign(&mut self, sign: &str) -> bool {
        let is_there = self.take(sign);
        self.advance(0);
        is_there
    }

    /// Consumes only `prefix`, if it comes next.
    fn take(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).inspect(|rest| self.rest = rest).is_some()
    }

    /// Consumes this many bytes, and the white space after them.
    fn advance(&mut self, bytes: usize) {
        self.rest = self.rest[bytes..].trim_start();
    }

    fn finish<T>(&self, parsed: T, message: &str) -> Parsed<T> {
        if self.rest.is_empty() { Ok(parsed) } else { self.fail(message) }
    }

    fn fail<T>(&self, message: &str) -> Parsed<T> {
        let before = self.text[..self.text.len() - self.rest.len()].chars().count();
        let indent = before.min(EXCERPT_CHARACTERS);
        let line: String =
            self.text.chars().skip(before - indent).take(indent + EXCERPT_CHARACTERS).collect();
        let excerpt = format!("{}\n{:indent$}^", printable(&line), "");
        Err(SyntaxError { message: message.to_owned(), position: before + 1, excerpt })
    }
}
