//! Determines a client's principal by its certificate: the subject's name in Java's format, mapped by `ssl.principal.mapping.rules`
//! (KIP-371).

use ottla_pattern::java::{JavaPattern, Undecided};
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::{Any, Decode as _, Encode as _, Tag, Tagged as _};

use super::trust::Certificate;

/// Attributes that have a name in RFC 2253; all others are written by number.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The subject of a certificate in the format of RFC 2253, last part first, as `X500Principal.getName()` writes it.
pub(super) fn distinguished_name(certificate: &[u8]) -> Result<String, String> {
    let certificate = read(certificate)?;
    let mut parts: Vec<String> = Vec::new();
    for part in certificate.tbs_certificate().subject().iter_rdn() {
        let attributes: Vec<String> = part.iter().map(attribute).collect();
        parts.push(attributes.join("+"));
    }
    parts.reverse();
    Ok(parts.join(","))
}

/// When a certificate expires, in seconds since 1970.
pub(super) fn expiry(certificate: &[u8]) -> Result<u64, String> {
    Ok(read(certificate)?.tbs_certificate().validity().not_after.to_unix_duration().as_secs())
}

fn read(certificate: &[u8]) -> Result<Certificate, String> {
    Certificate::from_der(certificate).map_err(|error| format!("its certificate cannot be read: {error}"))
}

fn attribute(attribute: &AttributeTypeAndValue) -> String {
    let number = attribute.oid.to_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == number).map(|(_, keyword)| *keyword);
    if let (Some(keyword), Some(text)) = (keyword, text(&attribute.value)) {
        return format!("{keyword}={}", escaped(&text));
    }
    format!("{}=#{}", keyword.unwrap_or(&number), hex::encode(attribute.value.to_der().unwrap_or_default()))
}

/// A value as text; `None` if it is no text, or not in the encoding of its type. Java reads every type as UTF-8, even if characters
/// are lost: then several names would be the same user.
fn text(value: &Any) -> Option<String> {
    let bytes = value.value();
    match value.tag() {
        Tag::PrintableString | Tag::Utf8String | Tag::Ia5String | Tag::GeneralString => {
            std::str::from_utf8(bytes).ok().map(str::to_owned)
        }
        // Latin-1, as everybody uses it.
        Tag::TeletexString => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let unit = |pair: &[u8]| Some(u16::from_be_bytes(pair.try_into().ok()?));
            String::from_utf16(&bytes.chunks(2).map(unit).collect::<Option<Vec<u16>>>()?).ok()
        }
        _ => None,
    }
}

fn escaped(value: &str) -> String {
    let inner = value.trim_matches(' ');
    let start = value.len() - value.trim_start_matches(' ').len();
    let mut text = String::with_capacity(value.len());
    for (at, sign) in value.char_indices() {
        let is_outer = sign == ' ' && (at < start || at >= start + inner.len());
        match sign {
            '\0' => text.push_str("\\00"),
            _ if is_outer || ",=+<>#;\"\\".contains(sign) => text.extend(['\\', sign]),
            _ => text.push(sign),
        }
    }
    text
}

/// `ssl.principal.mapping.rules`: the first rule that matches a name maps it.
#[derive(Clone, Debug)]
pub struct PrincipalRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    /// `DEFAULT`: the name is not changed.
    Whole,
    /// `RULE:pattern/replacement/` and its optional suffix.
    Mapped { pattern: Box<JavaPattern>, case: Case },
}

#[derive(Clone, Copy, Debug)]
enum Case {
    AsItIs,
    Lower,
    Upper,
}

/// A rule that cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RuleError(String);

impl Default for PrincipalRules {
    /// `DEFAULT`.
    fn default() -> PrincipalRules {
        PrincipalRules(vec![Rule::Whole])
    }
}

impl PrincipalRules {
    /// Parses comma-separated rules. Patterns are Java's regular expressions.
    ///
    /// # Errors
    /// The first that is neither `DEFAULT` nor `RULE:pattern/replacement/[LU]`.
    pub fn parse(text: &str) -> Result<PrincipalRules, RuleError> {
        let mut rules = Vec::new();
        let is_gap = |sign: char| sign == ',' || sign.is_whitespace();
        let mut rest = text.trim_start_matches(is_gap);
        while !rest.is_empty() {
            let (rule, behind) = match rest.strip_prefix("DEFAULT") {
                Some(behind) => (Rule::Whole, behind),
                None => mapped(rest)?,
            };
            rules.push(rule);
            let behind = behind.trim_start();
            rest = match behind.strip_prefix(',') {
                Some(next) => next.trim_start_matches(is_gap),
                None if behind.is_empty() => behind,
                None => return Err(RuleError(format!("a comma is missing before {behind}"))),
            };
        }
        Ok(if rules.is_empty() { PrincipalRules::default() } else { PrincipalRules(rules) })
    }

    /// Maps a name; `None` if no rule matches, or if that cannot be decided for one: a later rule would make it another user.
    #[must_use]
    pub fn apply(&self, name: &str) -> Option<String> {
        for rule in &self.0 {
            let Rule::Mapped { pattern, case } = rule else { return Some(name.to_owned()) };
            match (pattern.replace(name), case) {
                (Ok(None), _) => {}
                (Ok(Some(mapped)), Case::AsItIs) => return Some(mapped),
                (Ok(Some(mapped)), Case::Lower) => return Some(mapped.to_lowercase()),
                (Ok(Some(mapped)), Case::Upper) => return Some(mapped.to_uppercase()),
                (Err(Undecided), _) => return None,
            }
        }
        None
    }
}

/// Parses one `RULE:`, and returns it with the rest of the text.
fn mapped(text: &str) -> Result<(Rule, &str), RuleError> {
    let form = || RuleError(format!("{text} is neither DEFAULT nor RULE:pattern/replacement/[LU]"));
    let rest = text.strip_prefix("RULE:").ok_or_else(form)?;
    let (pattern, rest) = until_slash(rest).ok_or_else(form)?;
    let (replacement, rest) = until_slash(rest).ok_or_else(form)?;
    let (case, rest) = match rest.as_bytes().first() {
        Some(b'L') => (Case::Lower, &rest[1..]),
        Some(b'U') => (Case::Upper, &rest[1..]),
        _ => (Case::AsItIs, rest),
    };
    let compiled = JavaPattern::new(pattern, replacement);
    let pattern = compiled.map_err(|error| RuleError(format!("the pattern {pattern}: {error}")))?;
    Ok((Rule::Mapped { pattern: Box::new(pattern), case }, rest))
}

/// Splits at the next slash that is not escaped by a backslash.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_protected = false;
    for (at, sign) in text.char_indices() {
        match sign {
            _ if is_protected => is_protected = false,
            '\\' => is_protected = true,
            '/' => return Some((&text[..at], &text[at + 1..])),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use x509_cert::der::asn1::ObjectIdentifier;

    use super::*;

    #[test]
    fn names_are_written_as_java_writes_them() {
        // Made by openssl, with the output of Java 17's `X500Principal.getName()`.
        let certificates = pem::parse_many(include_str!("../../tests/data/subjects.pem")).unwrap();
        let names: Vec<_> =
            certificates.iter().map(|one| distinguished_name(one.contents()).unwrap()).collect();
        let first = r##"CN=Žofie Černá,2.5.4.5=#13023737,1.2.840.113549.1.9.1=#16066140622e637a,UID=u1,DC=example,OU=\#hash,OU=\ lead and trail\ ,O=Ottla\, friends\; \"x\" \<y\>\#\=\+z,L=a\,b,ST=Praha,C=CZ"##;
        assert_eq!(names, [first, "CN=a+OU=c+UID=b,O=x"]);
        assert!(distinguished_name(b"no certificate").is_err());
    }

    #[test]
    fn different_names_are_different_users() {
        let name = |kind, value: &[u8]| {
            let value = Any::new(kind, value).unwrap();
            attribute(&AttributeTypeAndValue { oid: ObjectIdentifier::new_unwrap("2.5.4.3"), value })
        };
        assert_eq!(name(Tag::TeletexString, b"M\xfcller"), "CN=Müller");
        assert_eq!(name(Tag::TeletexString, b"M\xe4ller"), "CN=Mäller");
        assert_eq!(name(Tag::BmpString, b"us\0er"), "CN=#1e057573006572");
        assert_eq!(name(Tag::BmpString, b"user"), "CN=畳敲");
        assert_eq!(name(Tag::Utf8String, b"M\xfcller"), "CN=#0c064dfc6c6c6572");
    }

    #[track_caller]
    fn check(rules: &str, name: &str, expected: Option<&str>) {
        let rules = PrincipalRules::parse(rules).unwrap();
        assert_eq!(rules.apply(name).as_deref(), expected);
    }

    #[test]
    fn the_first_rule_that_fits_counts() {
        // The rules in Kafka's documentation.
        let rules = r"RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/,
            RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L,
            RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/L,
            DEFAULT";
        check(rules, "CN=serviceuser,OU=ServiceUsers,O=Unknown,C=Unknown", Some("serviceuser"));
        check(
            rules,
            "CN=adminUser,OU=Admin,O=Unknown,L=Unknown,ST=Unknown,C=Unknown",
            Some("adminuser@admin"),
        );
        check(rules, "O=x,cn=Bob.B,C=Y", Some("bob.b"));
        check(rules, "OU=nobody", Some("OU=nobody"));
        check("", "CN=a", Some("CN=a"));
        check("RULE:^CN=(.*)$/$1/U", "CN=a", Some("A"));
        check("RULE:^CN=(.*)$/$1/U", "OU=a", None);
    }

    #[test]
    fn replacements_follow_java() {
        check(r"RULE:CN=(\w+)/$1x$10$7\$1\/s/", "CN=ab", Some("abxab0$7$1/s"));
        check(r"RULE:CN=a\/b/slash/", "CN=a/b", Some("slash"));
        check("RULE:CN=a/part/", "CN=ab", None);
        check("RULE:(.*)/x$1/", "CN=a", Some("xCN=ax"));
    }

    #[test]
    fn rules_give_what_they_give_in_kafka() {
        let cases = include_str!("../../tests/data/principal-rules.tsv")
            .lines()
            .filter(|line| !line.starts_with('#'));
        let wrong: Vec<_> = cases
            .filter_map(|line| {
                let [rules, name, expected] = line.split('\t').collect::<Vec<_>>()[..] else {
                    panic!("{line}")
                };
                let mapped = PrincipalRules::parse(rules)
                    .map(|rules| rules.apply(name).unwrap_or("(none)".to_owned()));
                (mapped.as_deref().unwrap_or("(invalid)") != expected).then(|| format!("{line}: {mapped:?}"))
            })
            .collect();
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }

    #[test]
    fn a_name_that_cannot_be_decided_does_not_reach_the_next_rule() {
        let rules = r"RULE:CN=((a|aa)+)+\1b/x/,DEFAULT";
        check(rules, "CN=aaa", Some("CN=aaa"));
        check(rules, &format!("CN={}cb", "a".repeat(200)), None);
        check(rules, &format!("OU={}", "a".repeat(5000)), None);
        check("RULE:^CN=(.*)$/$1/,DEFAULT", "CN=admin\r", None);
        check("DEFAULT", "CN=admin\r", Some("CN=admin\r"));
    }

    #[test]
    fn what_is_no_rule_is_refused() {
        for (text, part) in [
            ("RULE:a/b", "neither DEFAULT nor RULE"),
            ("default", "neither DEFAULT nor RULE"),
            ("DEFAULT RULE:a/b/", "a comma is missing"),
            ("RULE:(/b/", "the pattern ("),
            ("RULE:a)(b/b/", "a ) closes no group"),
            ("RULE:[a/b/", "ends too early"),
            ("RULE:(*FAIL)/b/", "* repeats nothing"),
            (r"RULE:\p{InGreek}/b/", r"\p{InGreek} is not supported"),
            (r"RULE:\p{javaMirrored}/b/", r"\p{javaMirrored} is not supported"),
            (r"RULE:\X/b/", r"\X is not supported"),
            (r"RULE:\b{g}/b/", r"\b{g} is not supported"),
            (r"RULE:\k<no>/b/", "no group is named no"),
            ("RULE:(?<cn>a)/${ou}/", "no group is named ou"),
            ("RULE:(?c)a/b/", "(?c is not supported"),
        ] {
            let error = PrincipalRules::parse(text).unwrap_err().to_string();
            assert!(error.contains(part), "{text} gives: {error}");
        }
    }
}
