//! The syntax tree of a filter, and its canonical text. See [`super::Filter::canonical`] before changing it.

use std::cmp::Ordering;
use std::fmt::{self, Display, Formatter};

use super::like::Pattern;
use super::literal::Literal;
use super::parser::{Parser, SyntaxError};
use super::path::Path;

/// A condition in the syntax of SQL's `WHERE` clause.
#[derive(Clone, Debug, PartialEq)]
pub struct Expression(pub(super) Node);

impl Expression {
    /// # Errors
    /// The text is malformed, too long or nested too deeply.
    pub fn parse(text: &str) -> Result<Expression, SyntaxError> {
        Parser::new(text)?.whole_filter().map(Expression)
    }

    /// The conditions that are joined by `and` at the top level.
    pub(super) fn terms(&self) -> &[Node] {
        if let Node::And(terms) = &self.0 { terms } else { std::slice::from_ref(&self.0) }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Node {
    And(Vec<Node>),
    Or(Vec<Node>),
    Not(Box<Node>),
    Predicate(Box<Predicate>),
}

impl Node {
    pub fn predicate(path: Path, is_negated: bool, test: Test) -> Node {
        Node::Predicate(Box::new(Predicate { path, is_negated, test }))
    }

    pub fn predicates(&self) -> Vec<&Predicate> {
        match self {
            Node::And(nodes) | Node::Or(nodes) => nodes.iter().flat_map(Node::predicates).collect(),
            Node::Not(node) => node.predicates(),
            Node::Predicate(predicate) => vec![predicate],
        }
    }
}

/// Holds if any value at the path passes the test, or, if it is negated, if none does.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Predicate {
    pub path: Path,
    pub is_negated: bool,
    pub test: Test,
}

impl Predicate {
    /// The right side of a comparison of two fields.
    pub fn other_path(&self) -> Option<&Path> {
        if let Test::CompareFields(_, other) = &self.test { Some(other) } else { None }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Test {
    Compare(Operator, Literal),
    CompareFields(Operator, Path),
    In(Vec<Literal>),
    Between(Box<[Literal; 2]>),
    Like(Pattern),
    IsNull,
    /// `is true` or `is false`.
    Is(Literal),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Operator {
    pub fn accepts(self, ordering: Ordering) -> bool {
        match self {
            Operator::Equal => ordering.is_eq(),
            Operator::Less => ordering.is_lt(),
            Operator::LessOrEqual => ordering.is_le(),
            Operator::Greater => ordering.is_gt(),
            Operator::GreaterOrEqual => ordering.is_ge(),
        }
    }

    /// The operator that gives the same result when the operands are swapped.
    pub fn swapped(self) -> Operator {
        match self {
            Operator::Equal => Operator::Equal,
            Operator::Less => Operator::Greater,
            Operator::LessOrEqual => Operator::GreaterOrEqual,
            Operator::Greater => Operator::Less,
            Operator::GreaterOrEqual => Operator::LessOrEqual,
        }
    }

    /// Only equality has a negated form.
    fn sign(self, is_negated: bool) -> &'static str {
        match self {
            Operator::Equal if is_negated => "<>",
            Operator::Equal => "=",
            Operator::Less => "<",
            Operator::LessOrEqual => "<=",
            Operator::Greater => ">",
            Operator::GreaterOrEqual => ">=",
        }
    }
}

impl Display for Expression {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)
    }
}

impl Display for Node {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let operand = |node: &Node| match (self, node) {
            (_, Node::Or(_)) | (Node::Not(_), Node::And(_)) => format!("({node})"),
            _ => node.to_string(),
        };
        match self {
            Node::And(nodes) => out.write_str(&Vec::from_iter(nodes.iter().map(operand)).join(" and ")),
            Node::Or(nodes) => out.write_str(&Vec::from_iter(nodes.iter().map(operand)).join(" or ")),
            Node::Not(node) => write!(out, "not {}", operand(node)),
            Node::Predicate(predicate) => predicate.fmt(out),
        }
    }
}

impl Display for Predicate {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let not = if self.is_negated { "not " } else { "" };
        write!(out, "{} ", self.path)?;
        match &self.test {
            Test::Compare(operator, literal) => write!(out, "{} {literal}", operator.sign(self.is_negated)),
            Test::CompareFields(operator, path) => write!(out, "{} {path}", operator.sign(self.is_negated)),
            Test::In(list) => {
                write!(out, "{not}in ({})", Vec::from_iter(list.iter().map(Literal::to_string)).join(", "))
            }
            Test::Between(bounds) => write!(out, "{not}between {} and {}", bounds[0], bounds[1]),
            Test::Like(pattern) => write!(out, "{not}{pattern}"),
            Test::IsNull => write!(out, "is {not}null"),
            Test::Is(literal) => write!(out, "is {not}{literal}"),
        }
    }
}
