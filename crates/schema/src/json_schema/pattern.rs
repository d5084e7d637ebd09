//! Patterns, which Confluent reads as Java does. They are translated at once, which tells whether they are well formed and what they
//! will cost, and compiled when first used. What only Java understands is refused in a new schema. In a stored one it is an error when it
//! is to be applied.

use std::sync::OnceLock;

use fancy_regex::{Expr, Regex, RegexBuilder};

use super::excerpt;
use crate::Error;

/// The states of the automata of all patterns of a schema. `.{0,1000}` has 8,000.
pub(super) const SIZE_MAX: usize = 800_000;
/// An automaton has a copy of a class for each count of `{1,255}`. Above this size, counting while backtracking is preferred.
const UNROLLED_SIZE_MAX: usize = 10_000;
/// In such a pattern, smaller repetitions than this are still copied.
const COUNTED_SIZE_MIN: usize = 2000;
/// And so are those that must match more often than this.
const COUNTED_MIN_MAX: usize = 1000;
/// Wrapping nested groups so that they are counted takes quadratic time.
const COUNTED_SOURCE_BYTES_MAX: usize = 10_000;
/// What even the smallest compiled pattern holds, counted as states.
const BASE_SIZE: usize = 100;
/// To ignore case in a class beyond ASCII, all its characters are visited.
const FOLDING_SIZE: usize = 5000;
const BYTES_PER_STATE_MAX: usize = 400;
const CACHE_BYTES_MAX: usize = 2 << 20;
/// A match does not tell how often it went back. So it is tried with each of these limits, and pays for what it may use.
const BACKTRACKS: [usize; 6] = [100, 1000, 10_000, 100_000, 1_000_000, 10_000_000];

#[derive(Debug)]
pub(super) struct Pattern {
    pub(super) source: String,
    translated: String,
    cost: Cost,
    backtracks: bool,
    reach: Reach,
    affordable: bool,
    compiled: [OnceLock<Option<Box<Regex>>>; BACKTRACKS.len()],
}

impl Pattern {
    /// The error continues "the pattern ...".
    pub(super) fn new(source: &str, size_left: &mut usize) -> Result<Self, &'static str> {
        let mut pattern = Self::translate(source, false)?;
        // Without an anchor, counting starts again at each character.
        if source.len() <= COUNTED_SOURCE_BYTES_MAX
            && pattern.size() > UNROLLED_SIZE_MAX
            && (source.starts_with('^') || pattern.total_size() > *size_left / 2)
        {
            pattern = std::cmp::min_by_key(pattern, Self::translate(source, true)?, Self::total_size);
        }
        pattern.affordable =
            size_left.checked_sub(pattern.total_size()).map(|left| *size_left = left).is_some();
        Ok(pattern)
    }

    fn translate(source: &str, counts: bool) -> Result<Self, &'static str> {
        let mut translator = Translator { rest: &unquote(source), counts, ..Translator::default() };
        let mut cost = translator.pattern()?;
        // A search keeps the ends of each group for each state.
        cost.size = (cost.size.saturating_mul(4 + translator.groups) / 4)
            .saturating_add(translator.overhead + BASE_SIZE);
        let Translator { out: translated, backtracks, reach, .. } = translator;
        Ok(Self {
            source: source.to_owned(),
            translated,
            cost,
            backtracks,
            reach,
            affordable: false,
            compiled: Default::default(),
        })
    }

    /// With all the forms in which it may be compiled.
    fn total_size(&self) -> usize {
        self.size().saturating_mul(if self.backtracks { BACKTRACKS.len() } else { 1 })
    }

    pub(super) fn check_compiles(&self) -> Result<(), Error> {
        self.check_size()?;
        self.regex(0).map(drop)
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
        let at_once = self.cost.positions.min(self.cost.width + text.len());
        let pass = 1 + (text.len() + 1).saturating_mul(at_once + 4) / 64;
        let Reach { scanned, counted } = self.reach;
        let backtrack =
            1 + text.len().min(scanned.max(self.cost.positions)) / 256 + text.len().min(counted) / 4;
        for (attempt, limit) in BACKTRACKS.into_iter().enumerate() {
            let backtracking = if self.backtracks { limit.saturating_mul(backtrack) / 4 } else { 0 };
            pay(pass.saturating_add(backtracking))
                .map_err(|error| Error::Limit(self.failure(&format!("is too costly here: {error}"))))?;
            if let Ok(found) = self.regex(attempt)?.is_match(text) {
                return Ok(found);
            }
        }
        Err(Error::Limit(self.failure("takes too many steps")))
    }

    fn regex(&self, attempt: usize) -> Result<&Regex, Error> {
        let regex = self.compiled[attempt].get_or_init(|| {
            let (mut builder, bytes) =
                (RegexBuilder::new(&self.translated), self.size() * BYTES_PER_STATE_MAX);
            builder.backtrack_limit(BACKTRACKS[attempt]).delegate_size_limit(bytes);
            // The cache of each thread would grow to megabytes, for each pattern.
            builder.delegate_dfa_size_limit(CACHE_BYTES_MAX.min(bytes)).build().ok().map(Box::new)
        });
        regex.as_deref().ok_or_else(|| Error::Invalid(self.failure("uses syntax that is not supported")))
    }

    fn failure(&self, reason: &str) -> String {
        format!("the pattern \"{}\" {reason}", excerpt(&self.source))
    }
}

/// How many characters a match may read and give up again for the price of going back once.
#[derive(Clone, Copy, Debug, Default)]
struct Reach {
    /// By an automaton or a back reference.
    scanned: usize,
    /// One by one, which is much slower.
    counted: usize,
}

struct Repetition {
    min: usize,
    max: Option<usize>,
    is_possessive: bool,
}

/// A group that is not closed yet.
struct Open {
    before: Cost,
    start: Option<usize>,
    /// The lookarounds and atomic groups before it.
    atomics: usize,
    was_atomic: bool,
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
    /// Whether large repetitions are counted.
    counts: bool,
    reach: Reach,
    /// The lookarounds and atomic groups so far, and whether it is within one.
    atomics: usize,
    is_atomic: bool,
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
        // Where that begins in the output, and the count of `atomics` before it.
        let (mut start, mut atomics) = (None, 0);
        while let Some(character) = self.next() {
            if matches!(character, '*' | '+' | '?' | '{') {
                let mut repeated = last.ok_or("repeats nothing")?;
                let more =
                    self.repeat(character, repeated, start.take(), self.atomics > atomics)?.saturating_sub(1);
                let copy = if repeated.width == 1 { Cost { width: 0, ..repeated } } else { repeated };
                total.add(copy, more);
                repeated.add(copy, more);
                last = self.rest.starts_with('{').then_some(repeated);
                continue;
            }
            (start, atomics) = (Some(self.out.len()), self.atomics);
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
                    outer.push(Open {
                        before: std::mem::take(&mut total),
                        start,
                        atomics,
                        was_atomic: self.is_atomic,
                    });
                    self.group()?;
                    None
                }
                ')' => {
                    let open = outer.pop().ok_or("closes a group that is not open")?;
                    (start, atomics, self.is_atomic) = (open.start, open.atomics, open.was_atomic);
                    Some(std::mem::replace(&mut total, open.before))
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
    fn repeat(
        &mut self,
        sign: char,
        repeated: Cost,
        start: Option<usize>,
        has_atomic: bool,
    ) -> Result<usize, &'static str> {
        let end = self.out.len();
        let is_group = start.is_none_or(|start| self.out[start..].starts_with('('));
        let Repetition { min, max, is_possessive } = self.repetition(sign)?;
        let (copies, goes_back_at_once) = (max.unwrap_or(min), self.is_atomic || is_possessive);
        // A loop around a lookaround is no automaton's: it goes back round by round.
        if is_possessive || (max.is_none() && (goes_back_at_once || !has_atomic)) {
            self.reach.scanned = usize::MAX;
        }
        // What a group counts is given up at once if the group must match several times, or is possessive.
        if is_group && self.reach.counted > 0 && (min > 1 || is_possessive) {
            self.reach.counted = usize::MAX;
        }
        let is_large = copies > 1
            && min <= if is_group { 1 } else { COUNTED_MIN_MAX }
            && repeated.size.saturating_mul(copies) > COUNTED_SIZE_MIN;
        let advances =
            |start: usize| Expr::parse_tree(&self.out[start..end]).is_ok_and(|it| always_reads(&it.expr));
        let Some(start) = start.filter(|start| self.counts && is_large && advances(*start)) else {
            return Ok(copies);
        };
        // An atomic group around nothing, or one character, changes nothing except that the library counts the repetitions.
        let (before, after) = if is_group { ("(?:", "(?>))") } else { ("(?>", ")") };
        self.out.insert_str(end, after);
        self.out.insert_str(start, before);
        self.backtracks = true;
        self.overhead += BASE_SIZE;
        self.reach.counted = self.reach.counted.saturating_add(if goes_back_at_once {
            max.unwrap_or(usize::MAX)
        } else {
            min.max(1)
        });
        Ok(1)
    }

    fn repetition(&mut self, sign: char) -> Result<Repetition, &'static str> {
        const MALFORMED: &str = "has a \"{\" that begins no count";
        self.out.push(sign);
        let mut bounds = (usize::from(sign == '+'), (sign == '?').then_some(1));
        if sign == '{' {
            let counts = self.until('}').ok_or(MALFORMED)?;
            let (min, max) = counts
                .split_once(',')
                .filter(|(_, max)| !max.is_empty())
                .unwrap_or_else(|| (counts.trim_end_matches(','), counts.trim_end_matches(',')));
            let (min, max) = min.parse::<usize>().ok().zip(max.parse().ok()).ok_or(MALFORMED)?;
            if min > max {
                return Err(MALFORMED);
            }
            bounds = (min, (!counts.ends_with(',')).then_some(max));
            self.out += &format!("{counts}}}");
        }
        let is_possessive = !self.copy("?") && self.copy("+");
        self.backtracks |= is_possessive;
        Ok(Repetition { min: bounds.0, max: bounds.1, is_possessive })
    }

    fn group(&mut self) -> Result<(), &'static str> {
        self.groups += 1;
        if !self.copy("?") {
            return Ok(());
        }
        // With this flag, a part of the pattern cannot be understood on its own.
        self.counts &= !self.rest.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'x');
        self.folds |= self.rest.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'i');
        if ["=", "!", ">", "<=", "<!"].into_iter().any(|kind| self.copy(kind)) {
            (self.atomics, self.is_atomic) = (self.atomics + 1, true);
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
                if matches!(letter, 'Z' | 'X' | 'k' | '1'..='9') {
                    self.reach.scanned = usize::MAX;
                }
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

/// Only then does the length of the text bound the rounds of a counted repetition.
fn always_reads(expr: &Expr) -> bool {
    match expr {
        Expr::Any { .. } | Expr::Literal { .. } | Expr::Delegate { .. } => true,
        Expr::Concat(parts) => parts.iter().any(always_reads),
        Expr::Alt(branches) => branches.iter().all(always_reads),
        Expr::Group(inner) => always_reads(inner),
        Expr::AtomicGroup(child) | Expr::Repeat { child, lo: 1.., .. } => always_reads(child),
        _ => false,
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
