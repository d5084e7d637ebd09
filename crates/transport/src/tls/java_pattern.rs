//! Java's regular expressions, translated for `fancy-regex`. Much that looks the same means something else: in Java `\w` and `(?i)` know
//! only ASCII, and `\h` is a blank. A pattern decides who a client is, so nothing is passed on unread, and what is not known is refused.

use fancy_regex::{Captures, Regex, RegexBuilder};

use crate::limits::{PATTERN_BACKTRACKS_MAX, PATTERN_MATCHES_MAX, SUBJECT_BYTES_MAX};

/// Java's `.`, `^` and `$` treat these specially, depending on flags. No pattern is applied to a text with one of them.
const LINE_ENDS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];
const POSIX_CLASSES: [&str; 13] = [
    "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl",
    "XDigit", "Space",
];
const TOO_SHORT: &str = "it ends too early";

/// A pattern, and what replaces it.
#[derive(Clone, Debug)]
pub struct JavaPattern {
    whole: Regex,
    anywhere: Regex,
    replacement: Vec<Piece>,
}

#[derive(Clone, Debug)]
enum Piece {
    Sign(char),
    Group(usize),
}

/// The text has a line break, or matching it costs too much.
#[derive(Debug)]
pub struct Undecided;

impl JavaPattern {
    /// Compiles a pattern and its replacement.
    ///
    /// # Errors
    /// Why one of them is invalid or not supported.
    pub fn new(pattern: &str, replacement: &str) -> Result<JavaPattern, String> {
        let unquoted = unquoted(pattern);
        let mut reader = Reader { rest: &unquoted, flags: Flags::default(), groups: Vec::new() };
        let pattern = reader.pattern()?;
        let compile = |pattern: &str| {
            let mut builder = RegexBuilder::new(pattern);
            builder
                .backtrack_limit(PATTERN_BACKTRACKS_MAX)
                .backref_fold(Some(|sign| sign.to_ascii_lowercase()));
            builder.build().map_err(|error| format!("it is invalid or not supported: {error}"))
        };
        let replacement = Reader { rest: replacement, flags: Flags::default(), ..reader }.replacement()?;
        Ok(JavaPattern {
            anywhere: compile(&pattern)?,
            whole: compile(&format!(r"\A(?:{pattern})\z"))?,
            replacement,
        })
    }

    /// `None` unless the pattern matches the whole text. Then, as in Kafka, every match that a search finds is replaced, which need not
    /// be that one: `.*` also matches the nothing at the end.
    pub(super) fn replace(&self, text: &str) -> Result<Option<String>, Undecided> {
        self.matches(text)?.then(|| self.substitute(text, true)).transpose()
    }

    /// Whether the pattern matches the whole text.
    ///
    /// # Errors
    /// See [`Undecided`].
    pub fn matches(&self, text: &str) -> Result<bool, Undecided> {
        check_subject(text)?;
        self.whole.is_match(text).map_err(|_| Undecided)
    }

    /// Java's `replaceAll` if `is_global`, and otherwise `replaceFirst`.
    ///
    /// # Errors
    /// See [`Undecided`].
    pub fn substitute(&self, text: &str, is_global: bool) -> Result<String, Undecided> {
        check_subject(text)?;
        let (mut replaced, mut copied, mut from) = (String::new(), 0, 0);
        for count in 0..=PATTERN_MATCHES_MAX {
            let searches = from <= text.len() && (is_global || count == 0);
            let groups = searches.then(|| self.anywhere.captures_from_pos(text, from));
            let Some(groups) = groups.transpose().map_err(|_| Undecided)?.flatten() else {
                return Ok(replaced + &text[copied..]);
            };
            let found = groups.get(0).ok_or(Undecided)?.range();
            replaced += &text[copied..found.start];
            self.expand(&groups, &mut replaced);
            let step =
                if found.is_empty() { text[found.end..].chars().next().map_or(1, char::len_utf8) } else { 0 };
            (copied, from) = (found.end, found.end + step);
        }
        Err(Undecided)
    }

    fn expand(&self, groups: &Captures<'_, str>, text: &mut String) {
        for piece in &self.replacement {
            match piece {
                Piece::Sign(sign) => text.push(*sign),
                Piece::Group(number) => text.extend(groups.get(*number).map(|group| group.as_str())),
            }
        }
    }
}

/// Whether a regular expression in Java's syntax matches the whole text. A text with a line break, or that costs too much, never does.
///
/// # Errors
/// Why the pattern is invalid or not supported.
pub fn java_pattern_matches(pattern: &str, text: &str) -> Result<bool, String> {
    Ok(JavaPattern::new(pattern, "")?.replace(text).is_ok_and(|replaced| replaced.is_some()))
}

fn check_subject(text: &str) -> Result<(), Undecided> {
    if text.len() > SUBJECT_BYTES_MAX || text.contains(LINE_ENDS) { Err(Undecided) } else { Ok(()) }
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
}

/// What stands for one character.
enum Item {
    Sign(char),
    /// Translated, in brackets.
    Class(String),
}

struct Reader<'a> {
    rest: &'a str,
    flags: Flags,
    /// The names of the groups so far; empty for one without.
    groups: Vec<&'a str>,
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

    fn pattern(&mut self) -> Result<String, String> {
        // The flags outside each open group.
        let (mut text, mut outer, mut may_repeat) = (String::new(), Vec::new(), false);
        loop {
            self.skip_comments();
            let Ok(sign) = self.next() else { return Ok(text) };
            text += &match sign {
                '*' | '+' | '?' | '{' if !may_repeat => return Err(format!("a {sign} repeats nothing")),
                '*' | '+' | '?' | '{' => self.repetition(sign)?,
                '(' => self.group(&mut outer)?,
                ')' => {
                    self.flags = outer.pop().ok_or("a ) closes no group")?;
                    sign.to_string()
                }
                '.' | '^' | '$' | '|' => sign.to_string(),
                '[' => self.class(0).map(|class| self.atom(Item::Class(class)))?,
                '\\' => self.outer_escape()?,
                _ => self.atom(Item::Sign(sign)),
            };
            may_repeat = !"*+?{(|".contains(sign);
        }
    }

    fn repetition(&mut self, sign: char) -> Result<String, String> {
        let mut text = sign.to_string();
        if sign == '{' {
            let counts = self.until('}')?;
            let (min, max) = counts.split_once(',').filter(|(_, max)| !max.is_empty()).unwrap_or_else(|| {
                let min = counts.strip_suffix(',').unwrap_or(counts);
                (min, min)
            });
            let count = |text: &str| text.parse::<u32>().ok().filter(|_| !text.starts_with('+'));
            if count(min).zip(count(max)).is_none_or(|(min, max)| min > max) {
                return Err(format!("{{{counts}}} is no number of repetitions"));
            }
            text = format!("{{{counts}}}");
        }
        self.skip_comments();
        text.extend(["?", "+"].into_iter().find(|manner| self.eat(manner)));
        Ok(text)
    }

    /// Behind a `(`.
    fn group(&mut self, outer: &mut Vec<Flags>) -> Result<String, String> {
        outer.push(self.flags);
        if let Some(kind) = ["?:", "?=", "?!", "?>", "?<=", "?<!"].into_iter().find(|kind| self.eat(kind)) {
            return Ok(format!("({kind}"));
        }
        let is_named = self.eat("?<") || self.eat("?P<");
        if is_named || !self.eat("?") {
            let name = if is_named { self.until('>')? } else { "" };
            if is_named && (name.is_empty() || self.groups.contains(&name)) {
                return Err(format!("the group <{name}> needs a name of its own"));
            }
            self.groups.push(name);
            return Ok("(".to_owned());
        }
        let mut is_on = true;
        loop {
            match self.next()? {
                '-' => is_on = false,
                'i' => self.flags.ignores_case = is_on,
                'u' => self.flags.has_unicode_case = is_on,
                'U' => (self.flags.has_unicode_classes, self.flags.has_unicode_case) = (is_on, is_on),
                'x' => self.flags.has_comments = is_on,
                // They concern only line ends.
                's' | 'm' | 'd' => {}
                ':' => return Ok("(?:".to_owned()),
                ')' => {
                    outer.pop();
                    return Ok(String::new());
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
        let (start, mut text) = (if self.eat("^") { "[^" } else { "[" }, String::new());
        loop {
            self.skip_comments();
            if !text.is_empty() && self.eat("]") {
                return Ok(format!("{start}{text}]"));
            }
            if self.eat("&&") {
                if text.is_empty() || self.rest.starts_with([']', '&']) {
                    return Err("&& without a class on each side is not supported".to_owned());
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
    fn range(&self, first: char, last: char) -> String {
        let letters = ('A'..='Z')
            .chain('a'..='z')
            .filter(|letter| self.flags.ignores_case && (first..=last).contains(letter));
        let both = letters.flat_map(|letter| [letter.to_ascii_lowercase(), letter.to_ascii_uppercase()]);
        format!("{}-{}", coded(first), coded(last)) + &both.collect::<String>()
    }

    fn atom(&self, item: Item) -> String {
        let text = match item {
            Item::Sign(sign) if self.flags.ignores_case => format!("[{}]", self.range(sign, sign)),
            Item::Sign(sign) => coded(sign),
            Item::Class(class) => class,
        };
        if self.flags.ignores_case && self.flags.has_unicode_case { format!("(?i:{text})") } else { text }
    }

    /// Behind a backslash outside classes.
    fn outer_escape(&mut self) -> Result<String, String> {
        if self.eat("b{g}") {
            return Err(r"\b{g} is not supported".to_owned());
        }
        let word = self.word();
        let before = self.rest;
        let group = match self.next()? {
            'A' => return Ok("^".to_owned()),
            'z' | 'Z' => return Ok("$".to_owned()),
            'b' => return Ok(format!("(?:(?<=[{word}])(?![{word}])|(?<![{word}])(?=[{word}]))")),
            'B' => return Ok(format!("(?:(?<=[{word}])(?=[{word}])|(?<![{word}])(?![{word}]))")),
            'k' if self.eat("<") => self.named_group('>')?,
            digit @ '1'..='9' => self.numbered_group(digit as usize - '0' as usize),
            _ => {
                self.rest = before;
                return self.escape().map(|item| self.atom(item));
            }
        };
        match (self.flags.ignores_case, self.flags.has_unicode_case) {
            (true, true) => Err("a back reference with both the flags i and u is not supported".to_owned()),
            (true, false) => Ok(format!(r"(?i:\{group})")),
            (false, _) => Ok(format!(r"(?:\{group})")),
        }
    }

    fn word(&self) -> &'static str {
        if self.flags.has_unicode_classes { r"\w" } else { "0-9A-Za-z_" }
    }

    /// Behind a backslash.
    fn escape(&mut self) -> Result<Item, String> {
        let (sign, is_unicode) = (self.next()?, self.flags.has_unicode_classes);
        let class = |inside: &str| {
            Ok(Item::Class(format!("[{}{inside}]", if sign.is_uppercase() { "^" } else { "" })))
        };
        let code = match sign {
            'w' | 'W' => return class(self.word()),
            'd' | 'D' => return class(if is_unicode { r"\d" } else { "0-9" }),
            's' | 'S' => return class(if is_unicode { r"\s" } else { r"\x20\x09-\x0d" }),
            'h' | 'H' => return class(r"\x09\x{180e}\p{Zs}"),
            'v' | 'V' => return class(r"\x0a-\x0d\x{85}\x{2028}\x{2029}"),
            'p' | 'P' => return class(&self.property()?),
            't' => Some(0x09),
            'n' => Some(0x0a),
            'f' => Some(0x0c),
            'r' => Some(0x0d),
            'a' => Some(0x07),
            'e' => Some(0x1b),
            'c' => Some(u32::from(self.next()?) ^ 0x40),
            'x' if self.eat("{") => u32::from_str_radix(self.until('}')?, 16).ok(),
            'x' => u32::from_str_radix(self.take(2)?, 16).ok(),
            'u' => u32::from_str_radix(self.take(4)?, 16).ok(),
            '0' => {
                let digits_max = if self.rest.starts_with(['0', '1', '2', '3']) { 3 } else { 2 };
                let digits = self.rest.chars().take(digits_max).take_while(|digit| digit.is_digit(8)).count();
                u32::from_str_radix(self.take(digits)?, 8).ok()
            }
            _ if sign.is_ascii_alphanumeric() => return Err(format!(r"\{sign} is not supported")),
            _ => Some(sign.into()),
        };
        code.and_then(char::from_u32)
            .map(Item::Sign)
            .ok_or_else(|| format!(r"a \{sign} is not followed by the code of a character"))
    }

    /// Behind `\p`; for the inside of a class.
    fn property(&mut self) -> Result<String, String> {
        let name = if self.eat("{") { self.until('}')? } else { self.take(1)? };
        let unsupported = || Err(format!(r"\p{{{name}}} is not supported"));
        let ignores_case = self.flags.ignores_case;
        if POSIX_CLASSES.contains(&name) {
            return match name {
                _ if self.flags.has_unicode_classes => {
                    Err(format!(r"\p{{{name}}} with the flag U is not supported"))
                }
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
                Some(script) => format!("sc={script}"),
                None => return unsupported(),
            },
        };
        let class = format!(r"\p{{{property}}}");
        if Regex::new(&class).is_ok() { Ok(class) } else { unsupported() }
    }

    fn named_group(&mut self, end: char) -> Result<usize, String> {
        let name = self.until(end)?;
        let index = self.groups.iter().position(|group| *group == name && !name.is_empty());
        index.map(|index| index + 1).ok_or_else(|| format!("no group is named {name}"))
    }

    /// Takes as many more digits as there are groups for.
    fn numbered_group(&mut self, mut number: usize) -> usize {
        while let Some(longer) =
            self.digit().map(|digit| number * 10 + digit).filter(|it| *it <= self.groups.len())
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
                '$' if self.digit().is_some_and(|first| first <= self.groups.len()) => {
                    Piece::Group(self.numbered_group(0))
                }
                _ => Piece::Sign(sign),
            });
        }
        Ok(pieces)
    }
}
