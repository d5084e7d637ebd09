//! Patterns, which Confluent reads as Java does. They are translated at once, which tells whether they are well formed and what they
//! will cost, and compiled when first used. What only Java understands is accepted in a schema, and is an error when it is to be applied.

use std::sync::OnceLock;

use fancy_regex::{Regex, RegexBuilder};

use super::excerpt;
use crate::Error;

/// The states of the automata of all patterns of a schema. `.{0,1000}` has 8,000.
pub(super) const SIZE_MAX: usize = 400_000;
/// What even the smallest compiled pattern holds, counted as states.
const BASE_SIZE: usize = 100;
/// To ignore case in a class beyond ASCII, all its characters are visited.
const FOLDING_SIZE: usize = 5000;
const BYTES_PER_STATE_MAX: usize = 400;
const CACHE_BYTES_MAX: usize = 2 << 20;
/// A match does not tell how often it went back. So it is tried with each of these limits, and pays for what it may use.
const BACKTRACKS: [usize; 3] = [100, 10_000, 1_000_000];

#[derive(Debug)]
pub(super) struct Pattern {
    pub(super) source: String,
    translated: String,
    cost: Cost,
    backtracks: bool,
    affordable: bool,
    compiled: [OnceLock<Option<Box<Regex>>>; BACKTRACKS.len()],
}

impl Pattern {
    /// The error continues "the pattern ...".
    pub(super) fn new(source: &str, size_left: &mut usize) -> Result<Self, &'static str> {
        let mut translator = Translator { rest: &unquote(source), ..Translator::default() };
        let mut cost = translator.pattern()?;
        // A search keeps the ends of each group for each state.
        cost.size = (cost.size.saturating_mul(4 + translator.groups) / 4)
            .saturating_add(translator.overhead + BASE_SIZE);
        let Translator { out: translated, backtracks, .. } = translator;
        let size = cost.size.saturating_mul(if backtracks { BACKTRACKS.len() } else { 1 });
        let affordable = size_left.checked_sub(size).map(|left| *size_left = left).is_some();
        Ok(Self {
            source: source.to_owned(),
            translated,
            cost,
            backtracks,
            affordable,
            compiled: Default::default(),
        })
    }

    pub(super) fn check_size(&self) -> Result<(), Error> {
        if self.affordable {
            return Ok(());
        }
        Err(Error::Limit(format!(
            "with \"{}\", its patterns have more than {SIZE_MAX} states; \"maxLength\" is cheaper than a large count",
            excerpt(&self.source)
        )))
    }

    /// The steps of compiling it.
    pub(super) fn size(&self) -> usize {
        self.cost.size
    }

    /// Whether it matches anywhere in `text`. `pay` takes the steps beforehand.
    pub(super) fn is_match(
        &self,
        text: &str,
        mut pay: impl FnMut(usize) -> Result<(), Error>,
    ) -> Result<bool, Error> {
        self.check_size()?;
        let failure = |reason| format!("the pattern \"{}\" {reason}", excerpt(&self.source));
        let at_once = self.cost.positions.min(self.cost.width + text.len());
        let pass = 1 + (text.len() + 1).saturating_mul(at_once + 4) / 64;
        for (limit, compiled) in BACKTRACKS.into_iter().zip(&self.compiled) {
            let backtracking =
                if self.backtracks { limit.saturating_mul(1 + text.len() / 256) / 4 } else { 0 };
            pay(pass.saturating_add(backtracking))?;
            let regex = compiled.get_or_init(|| {
                let mut builder = RegexBuilder::new(&self.translated);
                builder.backtrack_limit(limit).delegate_size_limit(self.size() * BYTES_PER_STATE_MAX);
                // The cache of each thread would grow to megabytes, for each pattern.
                builder
                    .delegate_dfa_size_limit(CACHE_BYTES_MAX.min(self.size() * BYTES_PER_STATE_MAX))
                    .build()
                    .ok()
                    .map(Box::new)
            });
            let regex =
                regex.as_ref().ok_or_else(|| Error::Invalid(failure("uses syntax that is not supported")))?;
            if let Ok(found) = regex.is_match(text) {
                return Ok(found);
            }
        }
        Err(Error::Limit(failure("takes too many steps")))
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Cost {
    /// Its characters and classes, with counted repetitions written out: the most that are tried at one place of a text.
    positions: usize,
    /// The same without the repetitions of a single one, which come into play only as the text goes on.
    width: usize,
    size: usize,
}

impl Cost {
    const ASCII: Self = Self::single(1);
    /// A class with characters of all lengths in UTF-8.
    const WIDE: Self = Self::single(8);
    const UNICODE_PROPERTY: Self = Self::single(500);

    const fn single(size: usize) -> Self {
        Self { positions: 1, width: 1, size }
    }

    fn add(&mut self, other: Self, times: usize) {
        self.width = self.width.saturating_add(other.width.saturating_mul(times));
        self.positions = self.positions.saturating_add(other.positions.saturating_mul(times));
        self.size = self.size.saturating_add(other.size.saturating_mul(times));
    }
}

enum Escape {
    Character(char),
    /// It is written out already.
    Other(Cost),
}

#[derive(Default)]
struct Translator<'a> {
    rest: &'a str,
    out: String,
    backtracks: bool,
    /// Whether case may be ignored.
    folds: bool,
    groups: usize,
    /// Size that no repetition multiplies.
    overhead: usize,
}

impl<'a> Translator<'a> {
    fn pattern(&mut self) -> Result<Cost, &'static str> {
        let (mut total, mut outer) = (Cost::default(), Vec::new());
        // What a repetition would repeat.
        let mut last: Option<Cost> = None;
        while let Some(character) = self.next() {
            if matches!(character, '*' | '+' | '?' | '{') {
                let (mut repeated, more) =
                    (last.ok_or("repeats nothing")?, self.repetition(character)?.saturating_sub(1));
                let copy = if repeated.width == 1 { Cost { width: 0, ..repeated } } else { repeated };
                total.add(copy, more);
                repeated.add(copy, more);
                last = Some(repeated).filter(|_| self.rest.starts_with('{'));
                continue;
            }
            if !matches!(character, '\\' | '[') {
                self.out.push(character);
            }
            last = match character {
                '\\' => Some(match self.escape()? {
                    Escape::Character(character) => self.literal(character),
                    Escape::Other(cost) => cost,
                }),
                '[' => Some(self.class()?),
                '(' => {
                    self.group()?;
                    outer.push(std::mem::take(&mut total));
                    None
                }
                ')' => {
                    Some(std::mem::replace(&mut total, outer.pop().ok_or("closes a group that is not open")?))
                }
                '|' => None,
                '.' => Some(Cost::WIDE),
                _ => Some(Cost::single(character.len_utf8())),
            };
            total.add(last.unwrap_or(Cost::ASCII), 1);
        }
        if outer.is_empty() { Ok(total) } else { Err("does not close a group") }
    }

    /// How many copies of what it repeats the automaton needs.
    fn repetition(&mut self, sign: char) -> Result<usize, &'static str> {
        const MALFORMED: &str = "has a \"{\" that begins no count";
        self.out.push(sign);
        let mut copies = 1;
        if sign == '{' {
            let counts = self.until('}').ok_or(MALFORMED)?;
            let (min, max) = counts
                .split_once(',')
                .filter(|(_, max)| !max.is_empty())
                .unwrap_or_else(|| (counts.trim_end_matches(','), counts.trim_end_matches(',')));
            let (min, max) = min.parse::<usize>().ok().zip(max.parse().ok()).ok_or(MALFORMED)?;
            copies = Some(max).filter(|max| min <= *max).ok_or(MALFORMED)?;
            self.out += &format!("{counts}}}");
        }
        if !self.copy("?") && self.copy("+") {
            self.backtracks = true;
        }
        Ok(copies)
    }

    fn group(&mut self) -> Result<(), &'static str> {
        self.groups += 1;
        if !self.copy("?") {
            return Ok(());
        }
        self.folds |= self.rest.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'i');
        if ["=", "!", ">", "<=", "<!"].into_iter().any(|kind| self.copy(kind)) {
            // It is compiled on its own.
            self.overhead += BASE_SIZE;
            self.backtracks = true;
        } else if !self.rest.starts_with(|kind| ":<idmsuxU-)".contains(kind)) {
            return Err("has an unknown kind of group");
        }
        Ok(())
    }

    fn class(&mut self) -> Result<Cost, &'static str> {
        const OPEN: &str = "does not close a \"[\"";
        let (mut size, mut depth, mut character) = (0, 0, '[');
        // Right after the opening, "]" is a member.
        let mut empty = true;
        loop {
            let was_empty = std::mem::replace(&mut empty, character == '[');
            if character == '[' {
                depth += 1;
                self.out.push('[');
                size += if self.copy("^") { Cost::WIDE.size } else { 0 };
            } else if character == ']' && !was_empty {
                depth -= 1;
                self.out.push(']');
                if depth == 0 {
                    self.overhead += if self.folds && size > 0 { FOLDING_SIZE } else { 0 };
                    return Ok(Cost::single(size + 1));
                }
            } else if character == '&' && self.copy("&") {
                self.out.push('&');
            } else {
                match self.member(character)? {
                    Escape::Other(cost) => size += cost.size - 1,
                    Escape::Character(first) => {
                        let mut last = first;
                        self.literal(first);
                        if !self.rest.starts_with("-]") && !self.rest.starts_with("-[") && self.copy("-") {
                            let end = self.next().ok_or(OPEN)?;
                            last = match self.member(end)? {
                                Escape::Character(last) if first <= last => last,
                                _ => return Err("has a range that ends before it begins"),
                            };
                            self.literal(last);
                        }
                        size += if last.is_ascii() { 0 } else { Cost::WIDE.size };
                    }
                }
            }
            character = self.next().ok_or(OPEN)?;
        }
    }

    fn member(&mut self, character: char) -> Result<Escape, &'static str> {
        if character == '\\' { self.escape() } else { Ok(Escape::Character(character)) }
    }

    fn escape(&mut self) -> Result<Escape, &'static str> {
        const MALFORMED: &str = "has a \"\\\" that begins nothing known";
        let letter = self.next().ok_or(MALFORMED)?;
        let code = match letter {
            'a' => Some(7),
            'e' => Some(27),
            'f' => Some(12),
            'n' => Some(10),
            'r' => Some(13),
            't' => Some(9),
            'c' => self.next().map(|control| u32::from(control) ^ 64),
            '0' => self.digits(
                self.rest.bytes().take(3).take_while(|digit| matches!(digit, b'0'..=b'7')).count(),
                8,
            ),
            'x' if self.skip("{") => self.until('}').and_then(|digits| u32::from_str_radix(digits, 16).ok()),
            'x' => self.digits(2, 16),
            'u' => self.utf16(),
            _ if letter.is_ascii_alphanumeric() => {
                return self.named(letter).map(Escape::Other).ok_or(MALFORMED);
            }
            _ => Some(letter.into()),
        };
        // Half a pair of surrogates is in no text, but may end a range.
        let code = code.map(|code| if (0xd800..0xe000).contains(&code) { 0xd7ff } else { code });
        code.and_then(char::from_u32).map(Escape::Character).ok_or(MALFORMED)
    }

    fn utf16(&mut self) -> Option<u32> {
        let (high, rest) = (self.digits(4, 16)?, self.rest);
        if (0xd800..0xdc00).contains(&high)
            && self.skip("\\u")
            && let Some(low @ 0xdc00..0xe000) = self.digits(4, 16)
        {
            return Some(0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00));
        }
        self.rest = rest;
        Some(high)
    }

    /// A class, a boundary or a back reference. Java's classes know only ASCII.
    fn named(&mut self, letter: char) -> Option<Cost> {
        let members = match letter {
            'd' | 'D' => "0-9".to_owned(),
            'w' | 'W' => "0-9A-Z_a-z".to_owned(),
            's' | 'S' => r"\x09-\x0D\x20".to_owned(),
            'h' | 'H' => r"\x09\x20\xA0".to_owned(),
            'v' | 'V' => r"\x0A-\x0D\x85".to_owned(),
            'p' | 'P' => {
                match if self.skip("{") { self.until('}')?.to_owned() } else { self.next()?.to_string() }
                    .as_str()
                {
                    name @ ("Lower" | "Upper" | "ASCII" | "Alpha" | "Digit" | "Alnum" | "Punct" | "Graph"
                    | "Print" | "Blank" | "Cntrl" | "XDigit" | "Space") => {
                        format!("[:{}:]", name.to_lowercase())
                    }
                    name => {
                        self.out += &format!("\\{letter}{{{}}}", name.strip_prefix("Is").unwrap_or(name));
                        self.overhead += if self.folds { FOLDING_SIZE } else { 0 };
                        return Some(Cost::UNICODE_PROPERTY);
                    }
                }
            }
            'A' | 'z' | 'Z' | 'b' | 'B' | 'G' | 'R' | 'X' | 'N' | 'k' | '1'..='9' => {
                self.backtracks |= !matches!(letter, 'A' | 'z');
                self.out += &format!("\\{letter}");
                return Some(Cost::single(BASE_SIZE));
            }
            _ => return None,
        };
        let negated = letter.is_ascii_uppercase();
        self.out += &format!("[{}{members}]", if negated { "^" } else { "" });
        Some(if negated { Cost::WIDE } else { Cost::ASCII })
    }

    fn literal(&mut self, character: char) -> Cost {
        self.out += &format!("\\x{{{:X}}}", u32::from(character));
        Cost::single(character.len_utf8())
    }

    fn next(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.rest = &self.rest[character.len_utf8()..];
        Some(character)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn copy(&mut self, prefix: &str) -> bool {
        self.skip(prefix).then(|| self.out.push_str(prefix)).is_some()
    }

    fn until(&mut self, end: char) -> Option<&'a str> {
        let (before, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(before)
    }

    fn digits(&mut self, count: usize, radix: u32) -> Option<u32> {
        let (digits, rest) = self.rest.split_at_checked(count)?;
        self.rest = rest;
        u32::from_str_radix(digits, radix).ok()
    }
}

/// With escapes in the place of `\Q...\E`.
fn unquote(source: &str) -> String {
    let (mut unquoted, mut rest) = (String::new(), source);
    while let Some((before, after)) = rest.split_once('\\') {
        unquoted += before;
        let (escaped, after) = after.split_at(after.chars().next().map_or(0, char::len_utf8));
        if escaped == "Q" {
            let quoted;
            (quoted, rest) = after.split_once("\\E").unwrap_or((after, ""));
            unquoted.extend(quoted.chars().map(|character| format!("\\x{{{:X}}}", u32::from(character))));
        } else {
            unquoted.extend(["\\", escaped]);
            rest = after;
        }
    }
    unquoted + rest
}
