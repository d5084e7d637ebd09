//! Java's properties syntax, in which `server.properties` is written: `key=value`, `key: value` or `key value`; comments begin with
//! `#` or `!` at the start of a line; a backslash at the end of a line joins the next one; the escapes are \t \n \r \f \uXXXX (any
//! other escaped character stands for itself).

/// One setting of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The key, with escapes resolved.
    pub key: String,
    /// The value, with escapes resolved. Trailing blanks are kept, as in Java.
    pub value: String,
    /// Line where the setting begins, from 1.
    pub line: usize,
}

/// A syntax error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// Line number, from 1.
    pub line: usize,
    /// What is wrong, and how to fix it.
    pub reason: String,
}

/// Parses all settings, in the order of the file. A key may occur more than once.
///
/// # Errors
/// A `\u` without four hexadecimal digits, half of a surrogate pair, or a line without a key.
pub fn parse(text: &str) -> Result<Vec<Entry>, SyntaxError> {
    let mut entries = Vec::new();
    for (line, logical) in logical_lines(text) {
        let error = |reason| SyntaxError { line, reason };
        let (key, value) = split(&logical);
        let key = unescape(key).map_err(error)?;
        let value = unescape(value).map_err(error)?;
        if key.is_empty() {
            return Err(error("a setting without a key; write key=value, or # before a comment".to_owned()));
        }
        entries.push(Entry { key, value, line });
    }
    Ok(entries)
}

/// What a text may mean that is written like the value in a file, the exact meaning first. Java joins continued lines without a blank, but
/// who continues a line often takes its end for one.
pub(super) fn values(text: &str) -> impl Iterator<Item = String> {
    let lines: Vec<String> = logical_lines(text).into_iter().map(|(_, line)| line).collect();
    [unescape(&lines.join("\n")), unescape(text)].into_iter().flatten()
}

const BLANK: [char; 3] = [' ', '\t', '\x0c'];

/// Joins continued lines, and drops comments and blank lines. Returns for each the number of its first line, and its text with
/// escapes unresolved.
fn logical_lines(text: &str) -> Vec<(usize, String)> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut logical = Vec::new();
    let mut open: Option<(usize, String)> = None;
    for (index, natural) in text.split('\n').enumerate() {
        // Files that were joined with `cat` have a byte order mark at the start of each part.
        let natural = natural.trim_start_matches('\u{feff}').trim_start_matches(BLANK);
        if open.is_none() && (natural.is_empty() || natural.starts_with(['#', '!'])) {
            continue;
        }
        let (_, joined) = open.get_or_insert_with(|| (index + 1, String::new()));
        let backslashes = natural.len() - natural.trim_end_matches('\\').len();
        if backslashes % 2 == 1 {
            joined.push_str(&natural[..natural.len() - 1]);
        } else {
            joined.push_str(natural);
            logical.extend(open.take());
        }
    }
    logical.extend(open);
    logical.retain(|(_, line)| !line.is_empty());
    logical
}

/// Splits a line into key and value at the first unescaped separator: blanks, then at most one of `=` and `:`, then blanks.
fn split(line: &str) -> (&str, &str) {
    let mut escaped = false;
    let end = line
        .char_indices()
        .find(|&(_, c)| {
            let separates = !escaped && (c == '=' || c == ':' || BLANK.contains(&c));
            escaped = c == '\\' && !escaped;
            separates
        })
        .map_or(line.len(), |(at, _)| at);
    let rest = line[end..].trim_start_matches(BLANK);
    let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (&line[..end], rest.trim_start_matches(BLANK))
}

fn unescape(text: &str) -> Result<String, String> {
    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    let mut buffer = [0; 2];
    while let Some(c) = chars.next() {
        let c = match c {
            '\\' => match chars.next() {
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\x0c',
                Some('u') => {
                    units.push(hex_unit(&mut chars)?);
                    continue;
                }
                Some(other) => other,
                None => continue,
            },
            other => other,
        };
        units.extend_from_slice(c.encode_utf16(&mut buffer));
    }
    String::from_utf16(&units).map_err(|_| {
        "half of a surrogate pair in \\u escapes; write the character itself (the file may be UTF-8)"
            .to_owned()
    })
}

/// The four hexadecimal digits after `\u`.
fn hex_unit(chars: &mut std::str::Chars<'_>) -> Result<u16, String> {
    let digits: String = chars.by_ref().take(4).collect();
    if digits.len() == 4 && digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(u16::from_str_radix(&digits, 16).expect("four hexadecimal digits fit"));
    }
    // Does not quote the text, which may be part of a password.
    Err("\\u needs four hexadecimal digits behind it (a backslash itself is written \\\\)".to_owned())
}
