//! The syntax of `--where` and `--header`: a name, an operator, and the rest of the text as the operand.

use serde_json::value::RawValue;

use super::expression::{Node, Operator, Test};
use super::like::Pattern;
use super::literal::{Kind, Literal, parse_number};
use super::path::{Path, Root};
use super::quoted;
use super::report::Note;

/// Longer signs come before their prefixes. `None` means "contains".
const OPERATORS: [(&str, Option<Operator>); 9] = [
    ("!=", Some(Operator::Equal)),
    ("==", Some(Operator::Equal)),
    ("=", Some(Operator::Equal)),
    ("<=", Some(Operator::LessOrEqual)),
    (">=", Some(Operator::GreaterOrEqual)),
    ("<", Some(Operator::Less)),
    (">", Some(Operator::Greater)),
    ("!~", None),
    ("~", None),
];
const OPERATORS_HINT: &str = "the operators are =, !=, <, <=, >, >=, ~ (contains) and !~";

/// A comparison such as `address.city=Oslo`.
#[derive(Clone, Debug)]
pub struct Condition {
    path: Path,
    sign: &'static str,
    operator: Option<Operator>,
    operand: Literal,
}

impl Condition {
    /// Parses `NAME=VALUE`, or the same with another operator.
    ///
    /// # Errors
    /// A message that shows the valid form.
    pub fn of_header(text: &str) -> Result<Condition, String> {
        Condition::parse(text, Root::Headers, "NAME=VALUE, such as tenant=acme")
    }

    /// Parses `PATH=VALUE`, or the same with another operator. `.items[0].sku` and `$.items[0].sku` mean
    /// `items.0.sku`.
    ///
    /// # Errors
    /// A message that shows the valid form.
    pub fn of_field(text: &str) -> Result<Condition, String> {
        let condition = Condition::parse(text, Root::Value, "PATH=VALUE, such as address.city=Oslo")?;
        let path =
            condition.path.label.replace("[]", "").replace("[*]", "").replace('[', ".").replace(']', "");
        let path = path.strip_prefix("$.").unwrap_or(path.trim_start_matches('.'));
        if path.split('.').any(str::is_empty) {
            return Err("the path has an empty field name; expected a path such as address.city".to_owned());
        }
        let Literal { kind, text, .. } = &condition.operand;
        if condition.operator == Some(Operator::Equal) && *kind == Kind::Word && has_elements(text) {
            return Err("whole objects and arrays cannot be compared; compare their parts, such as address.city=Oslo or tags.0=new".to_owned());
        }
        Ok(Condition {
            path: Path::simple(Root::Value, path.split('.').map(str::to_owned).collect()),
            ..condition
        })
    }

    pub(super) fn of_key(key: &str) -> Condition {
        let (path, operand) = (Path::simple(Root::Key, Vec::new()), Literal::new(Kind::Word, key));
        Condition { path, sign: "=", operator: Some(Operator::Equal), operand }
    }

    fn parse(text: &str, root: Root, form: &str) -> Result<Condition, String> {
        let first = text.char_indices().find_map(|(at, _)| {
            let (sign, operator) = OPERATORS.into_iter().find(|(sign, _)| text[at..].starts_with(sign))?;
            Some((text[..at].trim(), sign, operator, text[at + sign.len()..].trim()))
        });
        let Some((name, sign, operator, operand)) = first.filter(|(name, ..)| !name.is_empty()) else {
            return Err(format!("expected {form}; {OPERATORS_HINT}"));
        };
        let typos = if operator.is_none() { "=~" } else { "=~<>!" };
        if let Some(next) = operand.chars().next().filter(|next| typos.contains(*next)) {
            return Err(format!(
                "unknown operator {sign}{next}: {OPERATORS_HINT}; put a value that starts with {next} in double quotes"
            ));
        }
        if is_ordering(sign)
            && parse_number(operand).is_none()
            && parse_number(&operand.replace([',', '_'], "")).is_some()
        {
            return Err("expected a number such as 1000 or 1.5, or text in double quotes".to_owned());
        }
        if is_ordering(sign) && operand.is_empty() {
            return Err(format!("expected a value after {sign}"));
        }
        let operand = match serde_json::from_str::<String>(operand) {
            Ok(text) => Literal::new(Kind::StringOnly, &text),
            Err(_) => Literal::new(Kind::Word, operand),
        };
        let sign = if sign == "==" { "=" } else { sign };
        Ok(Condition { path: Path::simple(root, vec![name.to_owned()]), sign, operator, operand })
    }

    pub(super) fn is_negated(&self) -> bool {
        self.sign.starts_with('!')
    }

    pub(super) fn node(&self) -> Node {
        let test = match self.operator {
            Some(operator) => Test::Compare(operator, self.operand.clone()),
            None => Test::Like(Pattern::containing(&self.operand.text)),
        };
        let path = Path { keeps_time_text: self.operator.is_none(), ..self.path.clone() };
        Node::predicate(path, self.is_negated(), test)
    }

    pub(super) fn canonical(&self) -> String {
        let Literal { kind, text, number, .. } = &self.operand;
        // Headers have no types, so quotes around ordinary text make no difference.
        let is_header_text = self.path.root == Root::Headers && number.is_none() && text != "null";
        let quote = if *kind == Kind::Word || is_header_text { '\'' } else { '"' };
        format!("{} {} {}", quoted(&self.path.label, '"'), self.sign, quoted(&self.operand.text, quote))
    }

    pub(super) fn text(&self) -> String {
        format!("{}{}{}", self.path.label, self.sign, self.operand)
    }

    /// A warning if the operand was probably not meant literally. A record that has it proves the opposite.
    pub(super) fn warning(&self, has_passed: bool) -> Option<Note> {
        if self.operand.kind != Kind::Word
            || self.path.root == Root::Key
            || has_passed && !is_ordering(self.sign)
        {
            return None;
        }
        let operand = self.operand.text.to_lowercase();
        let after = |separators: &[&str]| separators.iter().find_map(|one| Some(operand.split_once(one)?.1));
        let has_operator = |rest: &str| {
            ["=", "<", ">", "~", " like ", " is null", " is not null", " in ("]
                .iter()
                .any(|one| rest.contains(one))
        };
        let quotes = ['\'', '"', '`', '‘', '’', '“', '”'];
        let expression =
            "looks like an expression, but is compared as one value; use --filter to combine conditions";
        let (problem, is_mistake) = if let Some(rest) = after(&[" and ", " or ", "&&", "||"]) {
            (expression, has_operator(rest))
        } else if operand.chars().count() > 1 && operand.starts_with(quotes) && operand.ends_with(quotes) {
            ("is compared including its quotes; remove them, or use --filter", true)
        } else if after(&[",", ";", " "]).is_some_and(has_operator) {
            (expression, false)
        } else if operand.len() > 1 && (operand.starts_with(['*', '%']) || operand.ends_with('*')) {
            ("looks like a pattern, but is compared literally; use --filter with like", false)
        } else {
            return None;
        };
        Some(Note::new(format!("in {}, the value {} {problem}", self.text(), self.operand), is_mistake))
    }
}

fn is_ordering(sign: &str) -> bool {
    sign.starts_with(['<', '>'])
}

/// Whether the text is a JSON object or array that is not empty.
fn has_elements(text: &str) -> bool {
    text.starts_with(['{', '[']) && text.len() > 2 && serde_json::from_str::<&RawValue>(text).is_ok()
}
