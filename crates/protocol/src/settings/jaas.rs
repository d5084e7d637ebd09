//! Parses Java's login configuration, of which only the users and passwords matter: one entry in `sasl.jaas.config`, or a file with
//! sections of entries.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::properties;

/// One `MODULE FLAG KEY="VALUE" ... ;` of a file.
pub struct Entry {
    /// The Java class.
    pub module: String,
    /// Contains passwords.
    pub options: BTreeMap<String, String>,
}

/// What is wrong in a file. It never quotes the text, which contains passwords.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// From 1.
    pub line: usize,
    /// What is wrong there.
    pub reason: &'static str,
}

/// The options in `MODULE FLAG KEY="VALUE" ... ;`. The names of module and flag are ignored, since the setting's key names the mechanism.
///
/// # Errors
/// What is missing. The error never quotes the text, which contains passwords.
pub fn options(text: &str) -> Result<BTreeMap<String, String>, &'static str> {
    let tokens = tokens(text)?;
    let [Token::Word(_), Token::Word(_), pairs @ ..] = &tokens[..] else {
        return Err("it does not begin with a login module and `required`");
    };
    let pair = |tokens: &[Token]| match tokens {
        [Token::Word(key), Token::Equals, Token::Word(value)] => Ok((key.clone(), value.clone())),
        _ => Err("an option is not of the form key=\"value\""),
    };
    pairs.chunks(3).map(pair).collect()
}

/// The entry without the escapes of a properties file, if it is an entry only without them. Kafka's images write variables into such a file.
pub fn unescaped(text: &str) -> Option<String> {
    if options(text).is_ok() && !has_stray_backslash(text) {
        return None;
    }
    properties::values(text).find(|value| options(value).is_ok())
}

/// Whether a backslash outside of quotes is no part of a word such as `user_DOMAIN\ann`. [`options`] would put it into a name or a password.
fn has_stray_backslash(text: &str) -> bool {
    let is_border = |sign: char| sign.is_whitespace() || matches!(sign, '"' | '\'');
    let mut at = 0;
    while let Some(sign) = text[at..].chars().next() {
        let (before, rest) = text.split_at(at);
        at += match sign {
            '"' | '\'' => quoted_length(rest, sign).unwrap_or(rest.len()),
            '\\' if before.ends_with(is_border) || rest[1..].starts_with(|it| it == '=' || is_border(it)) => {
                return true;
            }
            _ => sign.len_utf8(),
        };
    }
    false
}

/// The entry from which [`options`] reads these options.
pub fn entry(module: &str, options: &BTreeMap<String, String>) -> String {
    let quoted = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"");
    let mut entry = format!("{module} required");
    for (key, value) in options {
        write!(entry, " \"{}\"=\"{}\"", quoted(key), quoted(value)).expect("a string takes any text");
    }
    entry + ";"
}

/// The entries of each `NAME { ... };` in a file, by name.
///
/// # Errors
/// The first place that Java would not accept either.
pub fn sections(text: &str) -> Result<BTreeMap<String, Vec<Entry>>, SyntaxError> {
    let mut sections = BTreeMap::new();
    let mut open: Option<(String, Vec<Entry>)> = None;
    let mut last_line = 1;
    for Statement { text, end, line } in statements(text)? {
        let wrong = |reason| SyntaxError { line, reason };
        last_line = line;
        match (end, &mut open, text.trim()) {
            (';', None, "") => {}
            ('{', None, name) if !name.is_empty() && !name.contains(char::is_whitespace) => {
                open = Some((name.trim_matches('"').to_owned(), Vec::new()));
            }
            (_, None, _) => return Err(wrong("a section does not begin with its name and {")),
            (';', Some((_, entries)), entry) => {
                let mut words = entry.split_whitespace();
                let (module, flag) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
                if !["required", "requisite", "sufficient", "optional"].contains(&&*flag.to_lowercase()) {
                    return Err(wrong("an entry does not begin with a login module and `required`"));
                }
                let options = options(&format!("{entry};")).map_err(wrong)?;
                entries.push(Entry { module: module.to_owned(), options });
            }
            ('}', Some(_), "") => {
                let (name, entries) = open.take().expect("it was just matched");
                if sections.insert(name, entries).is_some() {
                    return Err(wrong("the section that ends here has the name of an earlier one"));
                }
            }
            ('}', Some(_), _) => return Err(wrong("an entry does not end with a semicolon")),
            (_, Some(_), _) => return Err(wrong("the section before this line does not end with };")),
        }
    }
    match open {
        Some(_) => Err(SyntaxError { line: last_line, reason: "the last section does not end with };" }),
        None => Ok(sections),
    }
}

/// The text before a `{`, `}` or `;`, without comments.
struct Statement {
    text: String,
    end: char,
    /// The line of `end`.
    line: usize,
}

fn statements(file: &str) -> Result<Vec<Statement>, SyntaxError> {
    let (mut statements, mut text) = (Vec::new(), String::new());
    let (mut rest, mut line) = (file, 1);
    while let Some(sign) = rest.chars().next() {
        let wrong = |reason| SyntaxError { line, reason };
        let (length, is_kept) = if rest.starts_with("//") || sign == '#' {
            (rest.find(['\r', '\n']).unwrap_or(rest.len()), false)
        } else if let Some(comment) = rest.strip_prefix("/*") {
            (comment.find("*/").ok_or(wrong("a comment does not end with */"))? + "/**/".len(), false)
        } else if matches!(sign, '"' | '\'') {
            (quoted_length(rest, sign).ok_or(wrong("a quote is not closed"))?, true)
        } else if matches!(sign, '{' | '}' | ';') {
            statements.push(Statement { text: std::mem::take(&mut text), end: sign, line });
            (1, false)
        } else {
            (sign.len_utf8(), true)
        };
        let (taken, after) = rest.split_at(length);
        text.push_str(if is_kept { taken } else { " " });
        line += taken.matches('\n').count();
        rest = after;
    }
    match text.trim() {
        "" => Ok(statements),
        _ => Err(SyntaxError { line, reason: "the file ends in the middle of a section" }),
    }
}

/// The length of the quoted word at the start of `text`, with both quotes; `None` if its line ends before it.
fn quoted_length(text: &str, quote: char) -> Option<usize> {
    let mut signs = text.char_indices().skip(1).take_while(|(_, sign)| *sign != '\n');
    loop {
        match signs.next()? {
            (_, '\\') => drop(signs.next()?),
            (index, sign) if sign == quote => return Some(index + 1),
            _ => {}
        }
    }
}

enum Token {
    Word(String),
    Equals,
}

/// Splits the text up to the semicolon. Single or double quotes hold a word together, and are removed.
fn tokens(text: &str) -> Result<Vec<Token>, &'static str> {
    let (mut tokens, mut word) = (Vec::new(), None::<String>);
    let mut signs = text.chars();
    let mut quote = None;
    while let Some(sign) = signs.next() {
        match sign {
            _ if quote == Some(sign) => quote = None,
            '\\' if quote.is_some() => word.get_or_insert_default().extend(signs.next()),
            _ if quote.is_some() => word.get_or_insert_default().push(sign),
            '"' | '\'' => {
                quote = Some(sign);
                word.get_or_insert_default();
            }
            ';' => {
                tokens.extend(word.map(Token::Word));
                let is_over = signs.all(char::is_whitespace);
                return if is_over { Ok(tokens) } else { Err("something follows its semicolon") };
            }
            '=' => {
                tokens.extend(word.take().map(Token::Word));
                tokens.push(Token::Equals);
            }
            _ if sign.is_whitespace() => tokens.extend(word.take().map(Token::Word)),
            _ => word.get_or_insert_default().push(sign),
        }
    }
    Err("it does not end with a semicolon")
}
