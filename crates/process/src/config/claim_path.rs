//! The name of the claim with a user's groups. Other products take a JSONPath for it. An expression that was
//! mistaken for a name would match no token, and so disable all denials for groups.

/// Characters that mark an expression or a list, unless they are in a quoted name.
const OPERATORS: [char; 9] = ['[', ']', '*', '(', ')', '\'', '"', ',', '\\'];

/// The names of the nested claims, separated by dots; `None` if the text is more than a path to one claim.
pub(super) fn parse(text: &str) -> Option<String> {
    let path = text.strip_prefix('$').filter(|rest| rest.starts_with(['.', '[']));
    let path = path.map_or(text, |rest| rest.strip_prefix('.').unwrap_or(rest));
    let mut rest = [".[*]", "[*]", ".*"].iter().find_map(|all| path.strip_suffix(*all)).unwrap_or(path);
    let mut names = Vec::new();
    loop {
        let (name, after) = first_name(rest).filter(|(name, _)| !name.is_empty())?;
        names.push(name);
        if after.is_empty() {
            return Some(names.join("."));
        }
        rest = if after.starts_with('[') { after } else { after.strip_prefix('.')? };
    }
}

/// Splits a path after its first name.
fn first_name(path: &str) -> Option<(&str, &str)> {
    for (opening, quote) in [("['", '\''), ("[\"", '"')] {
        if let Some(quoted) = path.strip_prefix(opening) {
            let (name, after) = quoted.split_once(quote).filter(|(name, _)| !name.contains('\\'))?;
            return Some((name, after.strip_prefix(']')?));
        }
    }
    let (name, after) = path.split_at(path.find(['.', '[']).unwrap_or(path.len()));
    (!name.contains(OPERATORS) && !name.starts_with(['$', '@', '/'])).then_some((name, after))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_to_one_claim_is_accepted() {
        for text in ["a.b", "$.a.b", "$.a.b[*]", "a.b.*", "$['a'][\"b\"]", "$.['a'].b.[*]", "['a.b']"] {
            assert_eq!(parse(text).as_deref(), Some("a.b"), "{text}");
        }
        for name in ["https://example.com/groups", "cognito:groups"] {
            assert_eq!(parse(name).as_deref(), Some(name));
        }
        assert_eq!(parse("$['$a,b']").as_deref(), Some("$a,b"));
    }

    #[test]
    fn other_expressions_are_rejected() {
        let texts =
            "$ $.* $..a $.a[0] $.a[*].b $.*.b $.a[?(@.b)] $['a','b'] $['a']b @.a /a/b a,b 'a' a. ${A}";
        for text in texts.split(' ') {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
