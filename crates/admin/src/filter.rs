//! Selects records by key, header and field, for `ottla consume` and the console.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;

use ottla_client_sdk::ConsumerRecord;
use serde_json::value::RawValue;

use crate::schemas::{Decoded, SchemaType};

/// A path is followed through at most this many objects and arrays.
const DEPTH_MAX: usize = 64;
/// Longer signs come before their prefixes.
const OPERATORS: [(&str, Operator); 9] = [
    ("!=", Operator::Equal),
    ("==", Operator::Equal),
    ("=", Operator::Equal),
    ("<=", Operator::Order(Ordering::is_le)),
    (">=", Operator::Order(Ordering::is_ge)),
    ("<", Operator::Order(Ordering::is_lt)),
    (">", Operator::Order(Ordering::is_gt)),
    ("!~", Operator::Contains),
    ("~", Operator::Contains),
];
const OPERATORS_HINT: &str = "the operators are =, !=, <, <=, >, >=, ~ (contains) and !~";
/// The names under which Avro's JSON wraps a union's value, besides full names of types.
const AVRO_BRANCHES: [&str; 9] =
    ["boolean", "int", "long", "float", "double", "bytes", "string", "array", "map"];

/// A record matches if all conditions hold. Its parts are checked separately, so that a caller decodes only what is needed.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    pub keys: Vec<String>,
    pub headers: Vec<Condition>,
    pub fields: Vec<Condition>,
}

impl Filter {
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.headers.is_empty() && self.fields.is_empty()
    }

    /// A key matches by its bytes, or by the JSON that it was decoded to. A JSON string also matches without its quotes.
    pub fn matches_key(&self, key: Option<&[u8]>, json: Option<&str>) -> bool {
        self.keys.iter().all(|wanted| {
            key == Some(wanted.as_bytes())
                || json.is_some_and(|json| json == wanted || *Found::of_json(json).text == *wanted.as_bytes())
        })
    }

    pub fn matches_headers(&self, record: &ConsumerRecord) -> bool {
        self.headers.iter().all(|condition| {
            let named = record.headers().filter(|(name, _)| *name == condition.name.as_bytes());
            let found = named.map(|(_, value)| match value {
                Some(bytes) => Found { text: bytes.into(), is_string: true },
                None => Found::of_json("null"),
            });
            condition.holds(found)
        })
    }

    /// A value that has not been decoded is read as JSON.
    pub fn matches_value(&self, value: Option<&[u8]>, decoded: &Decoded) -> bool {
        self.fields.iter().all(|condition| {
            let (json, kind) = match decoded {
                Decoded::Json { json, kind, .. } => (json.as_str(), *kind),
                Decoded::Plain | Decoded::Unknown { .. } | Decoded::Unfit { .. } => {
                    (str::from_utf8(value.unwrap_or_default()).unwrap_or_default(), SchemaType::Json)
                }
            };
            let mut found = Vec::new();
            find_fields(
                json.trim_start_matches('\u{feff}').trim_start(),
                &condition.name,
                kind,
                0,
                &mut found,
            );
            condition.holds(found.into_iter().map(Found::of_json))
        })
    }
}

/// A comparison such as `address.city=Oslo`.
#[derive(Clone, Debug)]
pub struct Condition {
    name: String,
    operator: Operator,
    is_negated: bool,
    operand: String,
    /// An operand in double quotes is only compared as text, and only with strings.
    is_quoted: bool,
}

#[derive(Clone, Copy, Debug)]
enum Operator {
    Equal,
    Order(fn(Ordering) -> bool),
    Contains,
}

impl Condition {
    /// Parses `NAME=VALUE`, or the same with another operator.
    ///
    /// # Errors
    /// A message that shows the valid form.
    pub fn of_header(text: &str) -> Result<Condition, String> {
        Condition::parse(text, "NAME=VALUE, such as tenant=acme")
    }

    /// Parses `PATH=VALUE`, or the same with another operator. `.items[0].sku` and `$.items[0].sku` mean `items.0.sku`.
    ///
    /// # Errors
    /// A message that shows the valid form.
    pub fn of_field(text: &str) -> Result<Condition, String> {
        let condition = Condition::parse(text, "PATH=VALUE, such as address.city=Oslo")?;
        let path = condition.name.replace("[]", "").replace("[*]", "").replace('[', ".").replace(']', "");
        let path = path.strip_prefix("$.").unwrap_or(path.trim_start_matches('.'));
        if path.split('.').any(str::is_empty) {
            return Err("the path has an empty field name; expected a path such as address.city".to_owned());
        }
        if matches!(condition.operator, Operator::Equal)
            && !condition.is_quoted
            && has_elements(&condition.operand)
        {
            return Err("whole objects and arrays cannot be compared; compare their parts, such as address.city=Oslo or tags.0=new".to_owned());
        }
        Ok(Condition { name: path.to_owned(), ..condition })
    }

    fn parse(text: &str, form: &str) -> Result<Condition, String> {
        let first = text.char_indices().find_map(|(at, _)| {
            let (sign, operator) = OPERATORS.into_iter().find(|(sign, _)| text[at..].starts_with(sign))?;
            Some((text[..at].trim(), sign, operator, text[at + sign.len()..].trim()))
        });
        let Some((name, sign, operator, operand)) = first.filter(|(name, ..)| !name.is_empty()) else {
            return Err(format!("expected {form}; {OPERATORS_HINT}"));
        };
        let typos = if matches!(operator, Operator::Contains) { "=~" } else { "=~<>!" };
        if let Some(next) = operand.chars().next().filter(|next| typos.contains(*next)) {
            return Err(format!(
                "unknown operator {sign}{next}: {OPERATORS_HINT}; put a value that starts with {next} in double quotes"
            ));
        }
        if matches!(operator, Operator::Order(_))
            && number(operand).is_none()
            && number(&operand.replace([',', '_'], "")).is_some()
        {
            return Err("expected a number such as 1000 or 1.5, or text in double quotes".to_owned());
        }
        if operand.is_empty() && matches!(operator, Operator::Order(_)) {
            return Err(format!("expected a value after {sign}"));
        }
        let quoted = serde_json::from_str::<String>(operand).ok();
        Ok(Condition {
            name: name.to_owned(),
            operator,
            is_negated: sign.starts_with('!'),
            is_quoted: quoted.is_some(),
            operand: quoted.unwrap_or_else(|| operand.to_owned()),
        })
    }

    /// One of several values is enough, and a negation requires that none matches. Without any value, nothing holds.
    fn holds<'a>(&self, found: impl Iterator<Item = Found<'a>>) -> bool {
        let mut found = found.peekable();
        found.peek().is_some() && found.any(|one| self.compare(&one)) != self.is_negated
    }

    fn compare(&self, Found { text, is_string }: &Found<'_>) -> bool {
        let operand = self.operand.as_bytes();
        let by_number = || compare_numbers(str::from_utf8(text).ok()?, &self.operand);
        match self.operator {
            Operator::Contains if !is_string && **text == *b"null" => false,
            Operator::Contains => String::from_utf8_lossy(text).contains(&self.operand),
            _ if self.is_quoted && !is_string => false,
            Operator::Equal => **text == *operand || !is_string && by_number() == Some(Ordering::Equal),
            // Headers and Protobuf's 64-bit integers are numbers in strings.
            Operator::Order(accepts) if !self.is_quoted && number(&self.operand).is_some() => {
                let is_year_and_date = operand.len() == 4
                    && text.get(4) == Some(&b'-')
                    && text[..4].iter().chain(operand).all(u8::is_ascii_digit);
                by_number().or_else(|| is_year_and_date.then(|| (**text).cmp(operand))).is_some_and(accepts)
            }
            Operator::Order(accepts) => *is_string && accepts((**text).cmp(operand)),
        }
    }
}

/// The value of a header or field: the content of a string, or any other JSON as it is written.
struct Found<'a> {
    text: Cow<'a, [u8]>,
    is_string: bool,
}

impl Found<'_> {
    fn of_json(json: &str) -> Found<'_> {
        match json.starts_with('"').then(|| serde_json::from_str::<String>(json)) {
            Some(Ok(text)) => Found { text: text.into_bytes().into(), is_string: true },
            _ => Found { text: json.as_bytes().into(), is_string: false },
        }
    }
}

/// Whether the text is a JSON object or array that is not empty.
fn has_elements(text: &str) -> bool {
    text.starts_with(['{', '[']) && text.len() > 2 && serde_json::from_str::<&RawValue>(text).is_ok()
}

fn number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Integers are compared exactly, because ids often have more digits than a float.
fn compare_numbers(left: &str, right: &str) -> Option<Ordering> {
    match (left.parse::<i128>(), right.parse::<i128>()) {
        (Ok(left), Ok(right)) => Some(left.cmp(&right)),
        _ => number(left)?.partial_cmp(&number(right)?),
    }
}

/// Collects the values at `path`. In an array, a number selects one element, and any other path applies to all of them.
fn find_fields<'a>(json: &'a str, path: &str, kind: SchemaType, depth: usize, found: &mut Vec<&'a str>) {
    if depth > DEPTH_MAX {
        return;
    }
    let (first, rest) = path.split_once('.').unwrap_or((path, ""));
    let mut children: Vec<(&RawValue, &str)> = Vec::new();
    if json.starts_with('[') {
        let elements: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
        match first.parse::<usize>() {
            Ok(index) => children.extend(elements.get(index).map(|element| (*element, rest))),
            Err(_) => children.extend(elements.into_iter().map(|element| (element, path))),
        }
    } else if json.starts_with('{') {
        let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json).unwrap_or_default();
        let json_name = (kind == SchemaType::Protobuf).then(|| lower_camel_case(first));
        let may_be_union = kind == SchemaType::Avro && fields.len() == 1;
        for (name, value) in fields.into_iter().filter(|(name, _)| !name.is_empty()) {
            // A name may contain dots itself.
            let below = path
                .strip_prefix(&name)
                .and_then(|it| if it.is_empty() { Some(it) } else { it.strip_prefix('.') });
            let below = below.or((json_name.as_ref() == Some(&name)).then_some(rest));
            let is_branch = may_be_union && (name.contains('.') || AVRO_BRANCHES.contains(&name.as_str()));
            children.extend(below.or(is_branch.then_some(path)).map(|below| (value, below)));
        }
    }
    if path.is_empty() && children.is_empty() {
        found.push(json);
    }
    for (child, path) in children {
        find_fields(child.get(), path, kind, depth + 1, found);
    }
}

/// The name that Protobuf's JSON mapping gives a field.
fn lower_camel_case(name: &str) -> String {
    let before = std::iter::once(' ').chain(name.chars());
    let letters = name.chars().zip(before).filter(|(letter, _)| *letter != '_');
    letters.map(|(letter, before)| if before == '_' { letter.to_ascii_uppercase() } else { letter }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schemas::SchemaId;

    fn filter(condition: &str) -> Filter {
        Filter { fields: vec![Condition::of_field(condition).unwrap()], ..Filter::default() }
    }

    /// The conditions are separated by semicolons.
    fn check(kind: SchemaType, json: &str, matching: &str, others: &str) {
        let decoded = Decoded::Json { id: SchemaId::Id(1), kind, json: json.to_owned() };
        for (conditions, expected) in [(matching, true), (others, false)] {
            for condition in conditions.split(';') {
                assert_eq!(
                    filter(condition).matches_value(None, &decoded),
                    expected,
                    "{condition} in {json}"
                );
            }
        }
    }

    #[test]
    fn strings_are_compared_without_their_escapes() {
        check(
            SchemaType::Json,
            r#" {"a" : {"city": "Troms\u00f8"}, "day": "2026-02-01", "q": "x=<y ", "e": ""}"#,
            r#"a.city=Tromsø;$.a.city == "Tromsø";a.city!=Oslo;a.city~oms;a.city!~x;day>2026-01-31;day>=2026;day<2027;q~<y;q~"=<";q="x=<y ";e="#,
            "a.city=Troms;a.city=tromsø;city=Tromsø;a.city>5;day<2026-01-31;day<2026;a.cit=Tromsø",
        );
    }

    #[test]
    fn numbers_are_compared_by_value_and_large_integers_exactly() {
        check(
            SchemaType::Json,
            r#"{"n": 9.50, "id": 9007199254740993, "zip": "007"}"#,
            "n=9.5;n<10;n<=9.5;n>=-1;id=9007199254740993;id>9007199254740992;zip=007;zip<10",
            r#"n<9.5;n>10;n<x;n="9.50";id=9007199254740992;zip=7"#,
        );
    }

    #[test]
    fn a_missing_field_matches_no_operator() {
        check(
            SchemaType::Json,
            r#"{"a":null,"t":true}"#,
            "a=null;a!=1;t=true",
            "b!=1;b=null;b<1;b~;b!~x;a.b!=1;a<1;a~ul",
        );
        let deep = "[".repeat(10_000) + &"]".repeat(10_000);
        for value in [None, Some(&b"\xff"[..]), Some(b"{\"a\":2"), Some(b"a"), Some(deep.as_bytes())] {
            assert!(!filter("a!=1").matches_value(value, &Decoded::Plain));
        }
        assert!(filter("a!=1").matches_value(Some(b"{\"a\":2}"), &Decoded::Plain));
    }

    #[test]
    fn paths_go_through_arrays_and_names_with_dots() {
        check(
            SchemaType::Json,
            r#"{"items":[{"sku":"a"},{"sku":"b"}],"tags":["x","y"],"none":[],"http.status":200}"#,
            "items.sku=b;items.0.sku=a;.items[1].sku=b;items[].sku=a;tags=y;tags!=z;none!=x;http.status=200",
            "items.0.sku=b;items.2.sku!=a;tags!=x",
        );
    }

    #[test]
    fn paths_use_the_names_of_the_schema() {
        let unions = r#"{"n":{"long":7},"to":{"shop.Address":{"city":"Oslo"}}}"#;
        check(SchemaType::Avro, unions, "n=7;n.long=7;to.city=Oslo", "n!=7");
        check(SchemaType::Json, unions, "n.long=7", "n=7");
        check(SchemaType::Protobuf, r#"{"orderId":"12"}"#, "order_id=12;orderId>9", "orderid=12");
    }

    #[test]
    fn keys_match_exactly() {
        let key = |text: &str| Filter { keys: vec![text.to_owned()], ..Filter::default() };
        assert!(key("k1").matches_key(Some(b"k1"), None) && !key("k1").matches_key(Some(b"k12"), None));
        assert!(key("").matches_key(Some(b""), None) && !key("").matches_key(None, None));
        assert!(key("k1").matches_key(Some(b"\0"), Some("\"k1\"")));
    }

    #[test]
    fn malformed_conditions_are_rejected() {
        for text in [
            "",
            "city",
            "=Oslo",
            "a..b=1",
            ".=1",
            "n<",
            "n=>6",
            "n<>6",
            "c=~N",
            "c~=N",
            "n>1,000",
            "a=[1,2]",
            r#"o={"x":2}"#,
        ] {
            assert!(Condition::of_field(text).is_err(), "{text}");
        }
    }
}
