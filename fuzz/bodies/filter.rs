//! The body of the fuzz target `filter`. The tests of `ottla-admin` replay its corpus, so the module that
//! includes this file provides the imports.

use super::{Condition, Expression, FILTER_BYTES_MAX, Filter, Path, Search};

/// Whatever parses has a canonical text that parses to the same tree. An error points into the text.
pub fn filter(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let mut filter = Filter { keys: vec![text.to_string()], ..Filter::default() };
    filter.headers.extend(Condition::of_header(&text));
    filter.fields.extend(Condition::of_field(&text));
    match Expression::parse(&text) {
        Ok(expression) => {
            let canonical = expression.to_string();
            if canonical.len() <= FILTER_BYTES_MAX {
                assert_eq!(Expression::parse(&canonical).as_ref(), Ok(&expression), "{canonical}");
            }
            filter.expressions.push(expression);
        }
        Err(error) => assert!((1..=text.chars().count() + 1).contains(&error.position), "{error}"),
    }
    let columns = Path::parse_list(&text).unwrap_or_default();
    for path in columns.iter().filter(|path| path.to_string().len() <= FILTER_BYTES_MAX) {
        assert_eq!(Path::parse(&path.to_string()).as_ref(), Ok(path));
    }
    let report = Search::new(&filter, columns).report();
    assert!(!report.notes.concat().contains(char::is_control));
}
