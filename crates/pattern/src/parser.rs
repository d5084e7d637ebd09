//! Reads the syntax of RE2/J. The library's own is close to it, but refuses or reads differently much that users write: `[\d-.]`, a `{`
//! that repeats nothing, `[`, `&&` and `--` in classes, `\<`, `\Q...\E`, octal codes. And its `\d`, `\s`, `\w` and `\b` know all of Unicode.

use regex_syntax::hir::{Class, ClassUnicode, Hir, Look, Repetition};

use crate::Alphabet;
use crate::classes::{self, Classes};

/// Most groups inside each other. They are read and compiled by recursion.
const DEPTH_MAX: usize = 64;
/// The highest count in braces, as in RE2/J.
const REPETITIONS_MAX: u32 = 1000;
const TOO_SHORT: &str = "it ends too early";

pub(crate) fn parse(text: &str, alphabet: Alphabet) -> Result<Hir, String> {
    let classes = Classes::new(alphabet);
    let mut parser = Parser { rest: text, flags: Flags::default(), classes, group_names: Vec::new() };
    let expression = parser.alternatives(0)?;
    if parser.rest.is_empty() { Ok(expression) } else { Err("a ) closes no group".to_owned()) }
}

#[derive(Clone, Copy, Default)]
struct Flags {
    /// `i`
    ignores_case: bool,
    /// `m`
    has_lines: bool,
    /// `s`
    dot_takes_newline: bool,
}

struct Parser<'a> {
    rest: &'a str,
    flags: Flags,
    classes: Classes,
    group_names: Vec<&'a str>,
}

impl<'a> Parser<'a> {
    fn next(&mut self) -> Result<char, String> {
        let mut signs = self.rest.chars();
        let sign = signs.next().ok_or(TOO_SHORT)?;
        self.rest = signs.as_str();
        Ok(sign)
    }

    fn eat(&mut self, start: &str) -> bool {
        self.rest.strip_prefix(start).map(|rest| self.rest = rest).is_some()
    }

    fn take(&mut self, bytes: usize) -> Result<&'a str, String> {
        let taken;
        (taken, self.rest) = self.rest.split_at_checked(bytes).ok_or(TOO_SHORT)?;
        Ok(taken)
    }

    fn until(&mut self, end: &str) -> Result<&'a str, String> {
        let taken;
        (taken, self.rest) = self.rest.split_once(end).ok_or_else(|| format!("a {end} is missing"))?;
        Ok(taken)
    }

    /// Up to a `)` or the end.
    fn alternatives(&mut self, depth: usize) -> Result<Hir, String> {
        let mut alternatives = vec![self.sequence(depth)?];
        while self.eat("|") {
            alternatives.push(self.sequence(depth)?);
        }
        Ok(Hir::alternation(alternatives))
    }

    fn sequence(&mut self, depth: usize) -> Result<Hir, String> {
        // `repeated` is the number of items when the last of them was repeated.
        let (mut items, mut repeated) = (Vec::new(), 0);
        while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
            let before = self.rest;
            if let Some((min, max)) = self.repetition()? {
                let is_free = items.len() > repeated;
                repeated = items.len();
                let Some(item) = items.pop().filter(|_| is_free) else {
                    return Err(format!("a {} repeats nothing", &before[..1]));
                };
                // Whether it is greedy makes no difference to whole names.
                self.eat("?");
                items.push(Hir::repetition(Repetition { min, max, greedy: true, sub: Box::new(item) }));
            } else if self.eat(r"\Q") {
                let quoted;
                (quoted, self.rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
                for sign in quoted.chars() {
                    items.push(self.literal(sign.into())?);
                }
            } else if self.eat("(") {
                items.extend(self.group(depth + 1)?);
            } else {
                items.push(self.atom()?);
            }
        }
        Ok(Hir::concat(items))
    }

    /// The least and the most times; `None` if no repetition follows. A `{` stands for itself unless counts follow it.
    fn repetition(&mut self) -> Result<Option<(u32, Option<u32>)>, String> {
        let signs = [("*", (0, None)), ("+", (1, None)), ("?", (0, Some(1)))];
        if let Some((_, counts)) = signs.into_iter().find(|(sign, _)| self.eat(sign)) {
            return Ok(Some(counts));
        }
        let Some(inside) = self.rest.strip_prefix('{') else { return Ok(None) };
        let behind = inside.trim_start_matches(|sign: char| sign.is_ascii_digit() || sign == ',');
        let counts = &inside[..inside.len() - behind.len()];
        let count = |text: &str| {
            let is_count = text == "0" || !text.is_empty() && !text.starts_with('0') && !text.contains(',');
            is_count.then(|| text.parse().unwrap_or(u32::MAX))
        };
        let (min, max) = counts.split_once(',').unwrap_or((counts, counts));
        let max = if max.is_empty() { Some(None) } else { count(max).map(Some) };
        let (Some(min), Some(max), Some(rest)) = (count(min), max, behind.strip_prefix('}')) else {
            return Ok(None);
        };
        if !(min..=REPETITIONS_MAX).contains(&max.unwrap_or(min)) {
            return Err(format!("{{{counts}}} is no number of repetitions up to {REPETITIONS_MAX}"));
        }
        self.rest = rest;
        Ok(Some((min, max)))
    }

    /// Behind a `(`. `None` if it only sets flags, which hold to the end of the group around it.
    fn group(&mut self, depth: usize) -> Result<Option<Hir>, String> {
        if depth > DEPTH_MAX {
            return Err(format!("it has more than {DEPTH_MAX} groups inside each other"));
        }
        if ["?=", "?!", "?<=", "?<!"].iter().any(|kind| self.rest.starts_with(kind)) {
            return Err("RE2 cannot look ahead or behind".to_owned());
        }
        let outer = self.flags;
        if self.eat("?P<") || self.eat("?<") {
            let name = self.until(">")?;
            let is_name =
                !name.is_empty() && name.chars().all(|sign| sign.is_ascii_alphanumeric() || sign == '_');
            if !is_name || self.group_names.contains(&name) {
                return Err("a group needs a name of its own, of letters, digits and _".to_owned());
            }
            self.group_names.push(name);
        } else if self.eat("?") && self.set_flags()? == ')' {
            return Ok(None);
        }
        let inside = self.alternatives(depth)?;
        self.until(")")?;
        self.flags = outer;
        Ok(Some(inside))
    }

    /// Behind a `(?`. Returns what ends the flags: `:` or `)`.
    fn set_flags(&mut self) -> Result<char, String> {
        let mut is_on = true;
        loop {
            match self.next()? {
                '-' if is_on && !self.rest.starts_with([':', ')']) => is_on = false,
                'i' => self.flags.ignores_case = is_on,
                'm' => self.flags.has_lines = is_on,
                's' => self.flags.dot_takes_newline = is_on,
                // It concerns only what is greedy.
                'U' => {}
                end @ (':' | ')') => return Ok(end),
                other => return Err(format!("{other:?} is none of the flags i, m, s and U")),
            }
        }
    }

    fn atom(&mut self) -> Result<Hir, String> {
        let Flags { has_lines, dot_takes_newline, .. } = self.flags;
        let looks = [
            ("^", if has_lines { Look::StartLF } else { Look::Start }),
            ("$", if has_lines { Look::EndLF } else { Look::End }),
            (r"\A", Look::Start),
            (r"\z", Look::End),
            (r"\b", Look::WordAscii),
            (r"\B", Look::WordAsciiNegate),
        ];
        if let Some((_, look)) = looks.into_iter().find(|(text, _)| self.eat(text)) {
            return Ok(Hir::look(look));
        }
        let class = if self.eat(".") {
            let left_out = if dot_takes_newline { ClassUnicode::empty() } else { classes::range(0x0a, 0x0a) };
            self.classes.finish(left_out, false, true)?
        } else if self.eat("[") {
            self.bracketed()?
        } else if let Some(class) = self.escaped_class()? {
            class
        } else {
            return self.character().and_then(|code| self.literal(code));
        };
        Ok(Hir::class(Class::Unicode(class)))
    }

    fn literal(&mut self, code: u32) -> Result<Hir, String> {
        self.finish(classes::range(code, code), false).map(|class| Hir::class(Class::Unicode(class)))
    }

    fn finish(&mut self, class: ClassUnicode, is_negated: bool) -> Result<ClassUnicode, String> {
        self.classes.finish(class, self.flags.ignores_case, is_negated)
    }

    /// Behind a `[`. A `]` that comes first stands for itself, and so does a `-` that is not between two characters.
    fn bracketed(&mut self) -> Result<ClassUnicode, String> {
        let (is_negated, mut ranges) = (self.eat("^"), Vec::new());
        loop {
            if self.rest.is_empty() {
                return Err("a ] is missing".to_owned());
            }
            ranges.extend_from_slice(self.item()?.ranges());
            if self.eat("]") {
                return self.classes.finish(ClassUnicode::new(ranges), false, is_negated);
            }
        }
    }

    fn item(&mut self) -> Result<ClassUnicode, String> {
        if self.rest.starts_with("[:") && self.rest.contains(":]") {
            let name = self.until(":]")?.get(2..).unwrap_or_default();
            let class = classes::posix(name.strip_prefix('^').unwrap_or(name));
            return self.finish(class.ok_or_else(|| unknown_class(name))?, name.starts_with('^'));
        }
        if let Some(class) = self.escaped_class()? {
            return Ok(class);
        }
        let first = self.character()?;
        let last = if !self.rest.starts_with("-]") && self.eat("-") { self.character()? } else { first };
        if last < first {
            return Err("a range ends before it begins".to_owned());
        }
        self.finish(classes::range(first, last), false)
    }

    /// `\d` and the like, and `\p{Greek}`; `None` if something else follows.
    fn escaped_class(&mut self) -> Result<Option<ClassUnicode>, String> {
        let Some(letter) = self.rest.strip_prefix('\\').and_then(|rest| rest.chars().next()) else {
            return Ok(None);
        };
        if let Some(class) = classes::perl(letter.to_ascii_lowercase()) {
            self.take(2)?;
            return self.finish(class, letter.is_ascii_uppercase()).map(Some);
        }
        if !self.eat(r"\p") && !self.eat(r"\P") {
            return Ok(None);
        }
        let name = if self.eat("{") { self.until("}")?.to_owned() } else { self.next()?.to_string() };
        let class = classes::unicode(name.strip_prefix('^').unwrap_or(&name));
        self.finish(class.ok_or_else(|| unknown_class(&name))?, (letter == 'P') != name.starts_with('^'))
            .map(Some)
    }

    /// The code of one character, which may be escaped.
    fn character(&mut self) -> Result<u32, String> {
        if !self.eat("\\") {
            return self.next().map(u32::from);
        }
        // A single digit other than 0 would be a back reference.
        let octal = self.rest.chars().take(3).take_while(|digit| digit.is_digit(8)).count();
        if octal > 1 || self.rest.starts_with('0') {
            return code(self.take(octal)?, 8);
        }
        match self.next()? {
            'x' if self.eat("{") => code(self.until("}")?, 16),
            'x' => code(self.take(2)?, 16),
            'a' => Ok(0x07),
            't' => Ok(0x09),
            'n' => Ok(0x0a),
            'v' => Ok(0x0b),
            'f' => Ok(0x0c),
            'r' => Ok(0x0d),
            sign if sign.is_ascii_alphanumeric() => Err(format!(r"RE2 has no \{sign} here")),
            sign => Ok(sign.into()),
        }
    }
}

fn code(digits: &str, radix: u32) -> Result<u32, String> {
    let code = u32::from_str_radix(digits, radix).ok().filter(|code| *code <= u32::from(char::MAX));
    code.filter(|_| !digits.starts_with('+'))
        .ok_or_else(|| format!("{digits:?} is not the code of a character"))
}

fn unknown_class(name: &str) -> String {
    format!("no class is named {name:?}")
}
