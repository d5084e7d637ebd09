//! Translates Java's regular expressions for `fancy-regex`. Much that looks the same means something else: in Java `\w` and `(?i)` know
//! only ASCII, and `\h` is a blank. So nothing is passed on unread, unless [`Translation::unsupported`] says so.

use std::collections::BTreeMap;

/// Java's `.`, `^` and `$` treat these specially, depending on flags. Those of the translation know only `\n`.
pub(super) const LINE_ENDS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];
const POSIX_CLASSES: [&str; 13] = [
    "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl",
    "XDigit", "Space",
];
const TOO_SHORT: &str = "it ends too early";

/// A part of a pattern. The texts of all tokens together are its translation.
pub struct Token {
    /// In the syntax of `fancy-regex`.
    pub text: String,
    pub kind: Kind,
}

/// What a token is, in enough detail to estimate the cost of compiling and matching it.
#[derive(Clone, Copy)]
pub enum Kind {
    /// A literal character.
    Sign(char),
    /// One character of a set.
    Class {
        /// The number of its ranges and negations that reach beyond ASCII.
        wide_ranges: usize,
        /// The number of its Unicode properties.
        properties: usize,
        /// Whether case is ignored beyond ASCII.
        folds: bool,
    },
    /// The start of a group.
    Open {
        /// Whether a match never goes back into it. That includes lookarounds.
        is_atomic: bool,
    },
    /// The end of a group.
    Close,
    /// `|`, or a change of flags. It cannot be repeated.
    Separator,
    Repetition(Repetition),
    /// The start or end of the text or of a line.
    Anchor,
    /// `\b`, or `\B` if it is negated.
    WordBoundary {
        is_negated: bool,
    },
    /// A back reference, or another escape that only an engine with backtracking can match.
    Backtracking,
}

/// How often the preceding character or group is repeated.
#[derive(Clone, Copy)]
pub struct Repetition {
    pub min: usize,
    pub max: Option<usize>,
    pub is_possessive: bool,
}

/// What is known of a pattern after its last token.
#[derive(Default)]
pub struct Translation {
    /// Names the first construct that was passed on, although it may fail to compile or have another meaning than in Java.
    pub unsupported: Option<String>,
    /// The number of capturing groups.
    groups: usize,
    numbers_by_name: BTreeMap<String, usize>,
}

/// A part of a replacement.
#[derive(Clone, Debug)]
pub(super) enum Piece {
    Sign(char),
    Group(usize),
}

/// Passes the tokens of a pattern to `emit`, in their order.
///
/// # Errors
/// Why the pattern is malformed.
pub fn translate(pattern: &str, emit: impl FnMut(Token)) -> Result<Translation, String> {
    let unquoted = unquoted(pattern);
    let mut reader = Reader { rest: &unquoted, ..Reader::default() };
    reader.pattern(emit)?;
    Ok(reader.translation)
}

impl Translation {
    pub(super) fn replacement(self, text: &str) -> Result<Vec<Piece>, String> {
        Reader { rest: text, translation: self, ..Reader::default() }.replacement()
    }
}

/// The pattern with an escape for each character between `\Q` and `\E`.
fn unquoted(pattern: &str) -> String {
    let (mut text, mut rest) = (String::new(), pattern);
    while let Some((before, escaped)) = rest.split_once('\\') {
        text += before;
        let mut signs = escaped.chars();
        match signs.next() {
            Some('Q') => {
                let quoted;
                (quoted, rest) = signs.as_str().split_once(r"\E").unwrap_or((signs.as_str(), ""));
                text.extend(quoted.chars().map(coded));
            }
            sign => {
                text.extend(['\\'].into_iter().chain(sign));
                rest = signs.as_str();
            }
        }
    }
    text + rest
}

/// A character as both dialects read it everywhere.
fn coded(sign: char) -> String {
    format!(r"\x{{{:x}}}", u32::from(sign))
}

/// The minimum and maximum in `{n}`, `{n,}` or `{n,m}`.
fn bounds(counts: &str) -> Option<(usize, Option<usize>)> {
    let count = |text: &str| Some(text.parse::<u32>().ok().filter(|_| !text.starts_with('+'))? as usize);
    let (min, max) = counts.split_once(',').unwrap_or((counts, counts));
    let min = count(min)?;
    if max.is_empty() {
        return Some((min, None));
    }
    count(max).filter(|max| min <= *max).map(|max| (min, Some(max)))
}

#[derive(Clone, Copy, Default)]
struct Flags {
    /// `i`
    ignores_case: bool,
    /// `u`: case is ignored beyond ASCII.
    has_unicode_case: bool,
    /// `U`
    has_unicode_classes: bool,
    /// `x`
    has_comments: bool,
    /// `m`
    has_lines: bool,
    /// `s`
    dot_takes_newline: bool,
}

/// What stands for one character.
enum Item {
    Sign(char),
    /// Translated, in brackets.
    Class(String),
}

#[derive(Default)]
struct Reader<'a> {
    rest: &'a str,
    flags: Flags,
    /// The flags outside each open group.
    outer: Vec<Flags>,
    /// Of the class that is being read: see [`Kind::Class`].
    wide_ranges: usize,
    properties: usize,
    translation: Translation,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<char, String> {
        let sign = self.rest.chars().next().ok_or(TOO_SHORT)?;
        self.take(sign.len_utf8())?;
        Ok(sign)
    }

    fn take(&mut self, bytes: usize) -> Result<&'a str, String> {
        let taken;
        (taken, self.rest) = self.rest.split_at_checked(bytes).ok_or(TOO_SHORT)?;
        Ok(taken)
    }

    fn eat(&mut self, start: &str) -> bool {
        self.rest.strip_prefix(start).map(|rest| self.rest = rest).is_some()
    }

    fn until(&mut self, end: char) -> Result<&'a str, String> {
        let taken;
        (taken, self.rest) = self.rest.split_once(end).ok_or(TOO_SHORT)?;
        Ok(taken)
    }

    fn skip_comments(&mut self) {
        while self.flags.has_comments && self.rest.starts_with([' ', '\t', '\n', '\x0b', '\x0c', '\r', '#']) {
            let is_comment = self.rest.starts_with('#');
            self.rest = if is_comment {
                self.rest.trim_start_matches(|sign| !LINE_ENDS.contains(&sign))
            } else {
                &self.rest[1..]
            };
        }
    }

    fn unsupported(&mut self, what: &str) {
        self.translation.unsupported.get_or_insert_with(|| format!("{what} is not supported"));
    }

    fn pattern(&mut self, mut emit: impl FnMut(Token)) -> Result<(), String> {
        let mut previous = Kind::Separator;
        loop {
            self.skip_comments();
            let Ok(sign) = self.next() else { break };
            let (text, kind) = match sign {
                '*' | '+' | '?' | '{' => self.repetition(sign, previous)?,
                '(' => self.group()?,
                ')' => {
                    self.flags = self.outer.pop().ok_or("a ) closes no group")?;
                    (sign.to_string(), Kind::Close)
                }
                '|' => (sign.to_string(), Kind::Separator),
                '^' | '$' if self.flags.has_lines => (format!("(?m:{sign})"), Kind::Anchor),
                '^' | '$' => (sign.to_string(), Kind::Anchor),
                '.' => {
                    let text = if self.flags.dot_takes_newline { "(?s:.)" } else { "." };
                    (text.to_owned(), Kind::Class { wide_ranges: 1, properties: 0, folds: false })
                }
                '[' => self.class(0).map(|class| self.atom(Item::Class(class)))?,
                '\\' => self.outer_escape()?,
                _ => self.atom(Item::Sign(sign)),
            };
            emit(Token { text, kind });
            previous = kind;
        }
        if self.outer.is_empty() { Ok(()) } else { Err("a ( is not closed".to_owned()) }
    }

    fn repetition(&mut self, sign: char, previous: Kind) -> Result<(String, Kind), String> {
        match previous {
            Kind::Repetition(_) if sign == '{' => self.unsupported("a count after a repetition"),
            Kind::Repetition(_) | Kind::Open { .. } | Kind::Separator => {
                return Err(format!("a {sign} repeats nothing"));
            }
            _ => {}
        }
        let (mut text, min, max) = if sign == '{' {
            let counts = self.until('}')?;
            let (min, max) =
                bounds(counts).ok_or_else(|| format!("{{{counts}}} is no number of repetitions"))?;
            (format!("{{{counts}}}"), min, max)
        } else {
            (sign.to_string(), usize::from(sign == '+'), (sign == '?').then_some(1))
        };
        self.skip_comments();
        let manner = ["?", "+"].into_iter().find(|manner| self.eat(manner));
        text.extend(manner);
        Ok((text, Kind::Repetition(Repetition { min, max, is_possessive: manner == Some("+") })))
    }

    /// Behind a `(`.
    fn group(&mut self) -> Result<(String, Kind), String> {
        const PLAIN: Kind = Kind::Open { is_atomic: false };
        self.outer.push(self.flags);
        if let Some(kind) = ["?=", "?!", "?>", "?<=", "?<!"].into_iter().find(|kind| self.eat(kind)) {
            return Ok((format!("({kind}"), Kind::Open { is_atomic: true }));
        }
        let is_named = self.eat("?<") || self.eat("?P<");
        if is_named || !self.eat("?") {
            self.translation.groups += 1;
            if is_named {
                let name = self.until('>')?;
                let Translation { groups, numbers_by_name, .. } = &mut self.translation;
                if name.is_empty() || numbers_by_name.insert(name.to_owned(), *groups).is_some() {
                    self.unsupported(&format!("the group <{name}> without a name of its own"));
                }
            }
            return Ok(("(".to_owned(), PLAIN));
        }
        let mut is_on = true;
        loop {
            match self.next()? {
                '-' => is_on = false,
                'i' => self.flags.ignores_case = is_on,
                'u' => self.flags.has_unicode_case = is_on,
                'U' => (self.flags.has_unicode_classes, self.flags.has_unicode_case) = (is_on, is_on),
                'x' => self.flags.has_comments = is_on,
                'm' => self.flags.has_lines = is_on,
                's' => self.flags.dot_takes_newline = is_on,
                // Only `\n` ends a line, as always in the translation.
                'd' => {}
                ':' => return Ok(("(?:".to_owned(), PLAIN)),
                ')' => {
                    self.outer.pop();
                    return Ok((String::new(), Kind::Separator));
                }
                other => return Err(format!("(?{other} is not supported")),
            }
        }
    }

    /// Behind a `[`.
    fn class(&mut self, depth: usize) -> Result<String, String> {
        const DEPTH_MAX: usize = 16;
        if depth > DEPTH_MAX {
            return Err("its classes are nested too deeply".to_owned());
        }
        // Java has no `[[:alpha:]]`, but whoever writes it does not mean these letters.
        let is_named = |name: &&str| self.rest.starts_with(&format!(":{}:]", name.to_lowercase()));
        if depth > 0 && POSIX_CLASSES.iter().any(is_named) {
            return Ok(format!("[{}]", self.until(']')?));
        }
        let is_negated = self.eat("^");
        self.wide_ranges += usize::from(is_negated);
        let (start, mut text) = (if is_negated { "[^" } else { "[" }, String::new());
        loop {
            self.skip_comments();
            if !text.is_empty() && self.eat("]") {
                return Ok(format!("{start}{text}]"));
            }
            if self.eat("&&") {
                if text.is_empty() || self.rest.starts_with([']', '&']) {
                    self.unsupported("&& without a class on each side");
                }
                text += "&&";
                continue;
            }
            text += &match self.item(depth)? {
                Item::Class(class) => class,
                Item::Sign(first)
                    if !self.rest.starts_with("-]") && !self.rest.starts_with("-[") && self.eat("-") =>
                {
                    match self.item(depth)? {
                        Item::Sign(last) if first <= last => self.range(first, last),
                        _ => return Err(format!("the range from {first} has no valid end")),
                    }
                }
                Item::Sign(sign) => self.range(sign, sign),
            };
        }
    }

    fn item(&mut self, depth: usize) -> Result<Item, String> {
        match self.next()? {
            '[' => self.class(depth + 1).map(Item::Class),
            '\\' => self.escape(),
            sign => Ok(Item::Sign(sign)),
        }
    }

    /// For the inside of a class; with the other case of its ASCII letters, if case is ignored.
    fn range(&mut self, first: char, last: char) -> String {
        self.wide_ranges += usize::from(!last.is_ascii());
        let letters = ('A'..='Z')
            .chain('a'..='z')
            .filter(|letter| self.flags.ignores_case && (first..=last).contains(letter));
        let both = letters.flat_map(|letter| [letter.to_ascii_lowercase(), letter.to_ascii_uppercase()]);
        format!("{}-{}", coded(first), coded(last)) + &both.collect::<String>()
    }

    fn atom(&mut self, item: Item) -> (String, Kind) {
        let folds = self.flags.ignores_case && self.flags.has_unicode_case;
        let (text, kind) = match item {
            Item::Sign(sign) if self.flags.ignores_case && !folds => {
                (format!("[{}]", self.range(sign, sign)), Kind::Sign(sign))
            }
            Item::Sign(sign) if sign.is_ascii_alphanumeric() => (sign.to_string(), Kind::Sign(sign)),
            Item::Sign(sign) => (coded(sign), Kind::Sign(sign)),
            Item::Class(class) => {
                (class, Kind::Class { wide_ranges: self.wide_ranges, properties: self.properties, folds })
            }
        };
        (self.wide_ranges, self.properties) = (0, 0);
        (if folds { format!("(?i:{text})") } else { text }, kind)
    }

    /// Behind a backslash outside classes.
    fn outer_escape(&mut self) -> Result<(String, Kind), String> {
        if self.rest.starts_with("b{g}") {
            return Err(r"\b{g} is not supported".to_owned());
        }
        let word = self.word();
        let before = self.rest;
        let group = match self.next()? {
            'A' => return Ok(("^".to_owned(), Kind::Anchor)),
            'z' => return Ok(("$".to_owned(), Kind::Anchor)),
            'Z' => return Ok((r"\Z".to_owned(), Kind::Backtracking)),
            'b' => {
                let text = format!("(?:(?<=[{word}])(?![{word}])|(?<![{word}])(?=[{word}]))");
                return Ok((text, Kind::WordBoundary { is_negated: false }));
            }
            'B' => {
                let text = format!("(?:(?<=[{word}])(?=[{word}])|(?<![{word}])(?![{word}]))");
                return Ok((text, Kind::WordBoundary { is_negated: true }));
            }
            letter @ ('G' | 'R' | 'X' | 'N') => {
                let text = format!(r"\{letter}");
                self.unsupported(&text);
                return Ok((text, Kind::Backtracking));
            }
            'k' if self.eat("<") => self.named_group('>')?,
            digit @ '1'..='9' => self.numbered_group(digit as usize - '0' as usize),
            _ => {
                self.rest = before;
                return self.escape().map(|item| self.atom(item));
            }
        };
        if self.flags.ignores_case && self.flags.has_unicode_case {
            self.unsupported("a back reference with both the flags i and u");
        }
        let flags = if self.flags.ignores_case { "i" } else { "" };
        Ok((format!(r"(?{flags}:\{group})"), Kind::Backtracking))
    }

    fn word(&self) -> &'static str {
        if self.flags.has_unicode_classes { r"\w" } else { "0-9A-Za-z_" }
    }

    /// Behind a backslash.
    fn escape(&mut self) -> Result<Item, String> {
        let (sign, is_unicode) = (self.next()?, self.flags.has_unicode_classes);
        let members = match sign {
            'w' | 'W' => self.word().to_owned(),
            'd' | 'D' => (if is_unicode { r"\d" } else { "0-9" }).to_owned(),
            's' | 'S' => (if is_unicode { r"\s" } else { r"\x20\x09-\x0d" }).to_owned(),
            'h' | 'H' => r"\x09\x{180e}\p{Zs}".to_owned(),
            'v' | 'V' => r"\x0a-\x0d\x{85}\x{2028}\x{2029}".to_owned(),
            'p' | 'P' => self.property()?,
            _ => return self.escaped_sign(sign).map(Item::Sign),
        };
        let is_negated = sign.is_uppercase();
        let is_property = match sign.to_ascii_lowercase() {
            'p' => members.starts_with('\\'),
            letter => is_unicode && matches!(letter, 'w' | 'd' | 's'),
        };
        self.properties += usize::from(is_property);
        self.wide_ranges += usize::from(!is_property && (is_negated || matches!(sign, 'h' | 'v')));
        Ok(Item::Class(format!("[{}{members}]", if is_negated { "^" } else { "" })))
    }

    /// Behind a backslash and `sign`.
    fn escaped_sign(&mut self, sign: char) -> Result<char, String> {
        let code = match sign {
            't' => Some(0x09),
            'n' => Some(0x0a),
            'f' => Some(0x0c),
            'r' => Some(0x0d),
            'a' => Some(0x07),
            'e' => Some(0x1b),
            'c' => Some(u32::from(self.next()?) ^ 0x40),
            'x' if self.eat("{") => u32::from_str_radix(self.until('}')?, 16).ok(),
            'x' => u32::from_str_radix(self.take(2)?, 16).ok(),
            'u' => self.utf16(),
            'b' => {
                self.unsupported(r"\b in a class");
                Some(0x08)
            }
            '0' => {
                let digits_max = if self.rest.starts_with(['0', '1', '2', '3']) { 3 } else { 2 };
                let digits = self.rest.chars().take(digits_max).take_while(|digit| digit.is_digit(8)).count();
                u32::from_str_radix(self.take(digits)?, 8).ok()
            }
            _ if sign.is_ascii_alphanumeric() => return Err(format!(r"\{sign} is not supported")),
            _ => Some(sign.into()),
        };
        let code = if code.is_some_and(|code| (0xd800..0xe000).contains(&code)) {
            // It is in no text, but may end a range.
            self.unsupported("half of a surrogate pair");
            Some(0xd7ff)
        } else {
            code
        };
        code.and_then(char::from_u32)
            .ok_or_else(|| format!(r"a \{sign} is not followed by the code of a character"))
    }

    /// Behind `\u`. A surrogate pair is one character.
    fn utf16(&mut self) -> Option<u32> {
        let unit = |reader: &mut Self| u32::from_str_radix(reader.take(4).ok()?, 16).ok();
        let (high, rest) = (unit(self)?, self.rest);
        if (0xd800..0xdc00).contains(&high)
            && self.eat(r"\u")
            && let Some(low @ 0xdc00..0xe000) = unit(self)
        {
            return Some(0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00));
        }
        self.rest = rest;
        Some(high)
    }

    /// Behind `\p`; for the inside of a class.
    fn property(&mut self) -> Result<String, String> {
        let name = if self.eat("{") { self.until('}')? } else { self.take(1)? };
        let ignores_case = self.flags.ignores_case;
        if POSIX_CLASSES.contains(&name) {
            if self.flags.has_unicode_classes {
                self.unsupported(&format!(r"\p{{{name}}} with the flag U"));
            }
            return match name {
                "Lower" | "Upper" if ignores_case => Ok("[:alpha:]".to_owned()),
                _ => Ok(format!("[:{}:]", name.to_lowercase())),
            };
        }
        let behind = |starts: &[&str]| starts.iter().find_map(|start| name.strip_prefix(start));
        let property = match behind(&["Is", "gc=", "general_category="]).unwrap_or(name) {
            "Lu" | "Ll" | "Lt" if ignores_case => "gc=LC".to_owned(),
            category if category.len() <= 2 && category.starts_with(['L', 'M', 'N', 'P', 'S', 'Z', 'C']) => {
                format!("gc={category}")
            }
            "Lowercase" | "Uppercase" | "javaLowerCase" | "javaUpperCase" if ignores_case => {
                "Cased".to_owned()
            }
            "javaLowerCase" => "Lowercase".to_owned(),
            "javaUpperCase" => "Uppercase".to_owned(),
            "javaLetter" => "gc=L".to_owned(),
            "javaDigit" | "Digit" => "gc=Nd".to_owned(),
            "javaLetterOrDigit" => return Ok(r"\p{gc=L}\p{gc=Nd}".to_owned()),
            same @ ("Alphabetic" | "Letter" | "Lowercase" | "Uppercase" | "Punctuation" | "White_Space") => {
                same.to_owned()
            }
            _ => match behind(&["Is", "sc=", "script="]) {
                Some(script) if regex_syntax::parse(&format!(r"\p{{sc={script}}}")).is_ok() => {
                    format!("sc={script}")
                }
                _ => {
                    self.unsupported(&format!(r"\p{{{name}}}"));
                    name.strip_prefix("Is").unwrap_or(name).to_owned()
                }
            },
        };
        Ok(format!(r"\p{{{property}}}"))
    }

    fn named_group(&mut self, end: char) -> Result<usize, String> {
        let name = self.until(end)?;
        self.translation.numbers_by_name.get(name).copied().ok_or_else(|| format!("no group is named {name}"))
    }

    /// Takes as many more digits as there are groups for.
    fn numbered_group(&mut self, mut number: usize) -> usize {
        while let Some(longer) =
            self.digit().map(|digit| number * 10 + digit).filter(|it| *it <= self.translation.groups)
        {
            (number, self.rest) = (longer, &self.rest[1..]);
        }
        number
    }

    fn digit(&self) -> Option<usize> {
        Some(self.rest.chars().next()?.to_digit(10)? as usize)
    }

    /// `$1` and `${name}` are groups, and a backslash escapes. A `$` without a group stands for itself, as in Kafka.
    fn replacement(mut self) -> Result<Vec<Piece>, String> {
        let mut pieces = Vec::new();
        while let Ok(sign) = self.next() {
            pieces.push(match sign {
                '\\' => Piece::Sign(self.next()?),
                '$' if self.eat("{") => Piece::Group(self.named_group('}')?),
                '$' if self.digit().is_some_and(|first| first <= self.translation.groups) => {
                    Piece::Group(self.numbered_group(0))
                }
                _ => Piece::Sign(sign),
            });
        }
        Ok(pieces)
    }
}
