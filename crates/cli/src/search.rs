//! The filter options of commands that read records, and the notes that explain a search's result.

use std::io::IsTerminal as _;

use clap::Args;
use ottla_admin::filter::{Condition, Expression, Filter, Search};
use ottla_admin::units::count_text;
use ottla_protocol::text::counted;

use crate::output::remark;

#[derive(Debug, Default, Args)]
pub struct FilterArgs {
    /// Selects records by a condition in the syntax of SQL's WHERE, such as "status = 'PAID' and total > 100".
    /// It can refer to fields of the value, key, headers.NAME, timestamp, partition and offset
    #[arg(long = "filter", value_name = "CONDITION", value_parser = Expression::parse, help_heading = "Filters")]
    expressions: Vec<Expression>,
    /// Selects records with exactly this key, from any partition
    #[arg(long, allow_negative_numbers = true, help_heading = "Filters")]
    key: Vec<String>,
    /// Selects records with a matching header; takes the same operators as --where
    #[arg(long, value_name = "NAME=VALUE", value_parser = Condition::of_header, help_heading = "Filters")]
    header: Vec<Condition>,
    /// Selects records whose JSON, Avro or Protobuf value has a matching field, such as address.city=Oslo. The operators are =, !=, <,
    /// <=, >, >=, ~ (contains) and !~. A record without the field does not match
    #[arg(long = "where", value_name = "PATH=VALUE", value_parser = Condition::of_field, help_heading = "Filters")]
    fields: Vec<Condition>,
}

impl FilterArgs {
    pub fn filter(&self) -> Filter {
        Filter {
            keys: self.key.clone(),
            headers: self.header.clone(),
            fields: self.fields.clone(),
            expressions: self.expressions.clone(),
        }
    }
}

/// Prints the notes of a search, and on a terminal the number of matches. Returns true if the result is
/// incomplete.
pub fn report(search: &Search) -> bool {
    report_matches(search);
    let report = search.report();
    report.notes.iter().for_each(|note| remark(&format!("ottla: {note}")));
    report.is_incomplete
}

/// Prints the number of matches on a terminal.
pub fn report_matches(search: &Search) {
    if std::io::stderr().is_terminal() {
        let report = search.report();
        let searched = counted(count_text(report.searched), "record");
        remark(&format!("{} of {searched} matched", count_text(report.matched)));
    }
}
