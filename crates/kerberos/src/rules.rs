//! `sasl.kerberos.principal.to.local.rules`: the first rule that matches a principal determines its user name.

use ottla_pattern::java::{JavaPattern, Undecided};

use crate::{Principal, Refusal};

const SYNTAX: &str =
    "write DEFAULT, or RULE:[COUNT:FORMAT](PATTERN)s/PATTERN/REPLACEMENT/ with an optional g and /L or /U";
const SEPARATORS: [char; 2] = ['/', '@'];

/// A list of rules.
pub struct Rules(Vec<Rule>);

enum Rule {
    /// The first component of a principal in the default realm.
    Default,
    Custom(Box<Custom>),
}

struct Custom {
    component_count: usize,
    /// Pieces of text, each after the realm (0), a component (from 1), or nothing.
    format: Vec<(Option<usize>, String)>,
    filter: Option<JavaPattern>,
    /// With whether it replaces all matches.
    substitution: Option<(JavaPattern, bool)>,
    change_case: fn(&str) -> String,
}

impl Rules {
    /// # Errors
    /// The first invalid rule, and what is wrong with it.
    pub fn parse(rules: &[String]) -> Result<Self, String> {
        if rules.is_empty() {
            return Err(format!("there is no rule: {SYNTAX}"));
        }
        let parse = |text: &String| match text.as_str() {
            "DEFAULT" => Ok(Rule::Default),
            _ => match Custom::parse(text) {
                Ok(rule) => Ok(Rule::Custom(Box::new(rule))),
                Err(why) => Err(format!("invalid rule {text:?}: {why}")),
            },
        };
        rules.iter().map(parse).collect::<Result<_, _>>().map(Self)
    }

    /// # Errors
    /// No rule matches, or the first one that matches does not produce a simple name.
    pub fn user(&self, principal: &Principal, default_realm: &str) -> Result<String, Refusal> {
        let unmapped = |why| Err(Refusal::Unmapped(principal.clone(), why));
        let parts: Vec<&str> =
            [&principal.realm].into_iter().chain(&principal.components).map(String::as_str).collect();
        // With a separator inside of a component, a principal could match a rule that is meant for another realm.
        if !(2..=3).contains(&parts.len()) || parts.iter().any(|part| part.contains(SEPARATORS)) {
            return unmapped("it is not of the form NAME@REALM or NAME/HOST@REALM");
        }
        for rule in &self.0 {
            let mapped = match rule {
                Rule::Default => Ok((principal.realm == default_realm).then(|| parts[1].to_owned())),
                Rule::Custom(rule) => rule.apply(&parts),
            };
            return match mapped {
                Ok(None) => continue,
                Ok(Some(user)) if !user.is_empty() && !user.contains(SEPARATORS) => Ok(user),
                Ok(Some(_)) => unmapped("the result of its rule is empty, or contains / or @"),
                Err(Undecided) => unmapped("it contains a line break, or is too expensive to match"),
            };
        }
        unmapped("no rule in sasl.kerberos.principal.to.local.rules matches it")
    }
}

impl Custom {
    /// As in Kafka, each part ends at the first closing character, which cannot be escaped.
    fn parse(text: &str) -> Result<Self, String> {
        let (head, mut rest) = text.strip_prefix("RULE:[").and_then(|it| it.split_once(']')).ok_or(SYNTAX)?;
        let (count, format) = head.split_once(':').ok_or(SYNTAX)?;
        let component_count = count.parse().map_err(|_| SYNTAX)?;
        let (mut filter, mut substitution) = (None, None);
        if let Some((pattern, after)) = rest.strip_prefix('(').and_then(|it| it.split_once(')')) {
            (filter, rest) = (Some(JavaPattern::new(pattern, "")?), after);
        }
        if let ["s", pattern, replacement, after] = rest.splitn(4, '/').collect::<Vec<_>>()[..] {
            substitution = Some((JavaPattern::new(pattern, replacement)?, after.starts_with('g')));
            check_groups(pattern, replacement)?;
            rest = after.strip_prefix('g').unwrap_or(after);
        }
        let change_case = match rest.strip_prefix('/').unwrap_or(rest) {
            "" => str::to_owned,
            "L" => str::to_lowercase,
            "U" => str::to_uppercase,
            _ => return Err(SYNTAX.to_owned()),
        };
        let format = parse_format(format, component_count)
            .ok_or_else(|| format!("each $ in its format needs a number from 0 to {component_count}"))?;
        Ok(Self { component_count, format, filter, substitution, change_case })
    }

    /// `parts` are the realm and the components.
    fn apply(&self, parts: &[&str]) -> Result<Option<String>, Undecided> {
        if parts.len() - 1 != self.component_count {
            return Ok(None);
        }
        let pieces =
            self.format.iter().flat_map(|(part, text)| [part.map_or("", |index| parts[index]), text]);
        let mut name: String = pieces.collect();
        if let Some(filter) = &self.filter
            && !filter.matches(&name)?
        {
            return Ok(None);
        }
        if let Some((pattern, is_global)) = &self.substitution {
            name = pattern.substitute(&name, *is_global)?;
        }
        Ok(Some((self.change_case)(&name)))
    }
}

/// [`JavaPattern`] keeps a reference to a missing group as text, which would give all matching principals the same user name.
fn check_groups(pattern: &str, replacement: &str) -> Result<(), String> {
    // An empty match leaves only the literal text of the replacement.
    let literal =
        JavaPattern::new(&format!("|{pattern}"), &replacement.replace(r"\$", ""))?.substitute("", false);
    if literal.is_ok_and(|text| text.contains('$')) {
        return Err(
            r"each $ in its replacement needs the number of a group in the pattern, or a \ before it"
                .to_owned(),
        );
    }
    Ok(())
}

fn parse_format(format: &str, component_count: usize) -> Option<Vec<(Option<usize>, String)>> {
    let mut pieces = format.split('$');
    let mut parsed = vec![(None, pieces.next()?.to_owned())];
    for piece in pieces {
        let (digits, text) = piece.split_at(piece.bytes().take_while(u8::is_ascii_digit).count());
        let index = digits.parse().ok().filter(|index| *index <= component_count)?;
        parsed.push((Some(index), text.to_owned()));
    }
    Some(parsed)
}
