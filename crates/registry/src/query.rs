//! The parameters of a request. Unknown ones are ignored.

use crate::response::{Code, Refusal};

#[derive(Clone, Debug, Default)]
pub(crate) struct Query {
    parameters: Vec<(String, String)>,
    offset: usize,
    limit: usize,
}

impl Query {
    pub(crate) fn parse(text: &str) -> Result<Self, Refusal> {
        let parameters = serde_urlencoded::from_str(text)
            .map_err(|error| Code::BadRequest.because(format!("the query cannot be read: {error}")))?;
        let query = Self { parameters, ..Self::default() };
        let offset = usize::try_from(query.number("offset")?)
            .map_err(|_| Code::BadRequest.because("`offset` must not be negative"))?;
        let limit = usize::try_from(query.number("limit")?).ok().filter(|limit| *limit > 0);
        Ok(Self { offset, limit: limit.unwrap_or(usize::MAX), ..query })
    }

    pub(crate) fn all<'a>(&'a self, name: &'static str) -> impl Iterator<Item = &'a str> {
        self.parameters.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn get(&self, name: &'static str) -> Option<&str> {
        self.all(name).next()
    }

    pub(crate) fn flag(&self, name: &'static str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(crate) fn format(&self) -> Option<&str> {
        self.get("format").filter(|format| !format.trim().is_empty())
    }

    /// What `offset` and `limit` leave of a list.
    pub(crate) fn page<T>(&self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        items.into_iter().skip(self.offset).take(self.limit).collect()
    }

    fn number(&self, name: &'static str) -> Result<i64, Refusal> {
        let text = self.get(name).filter(|text| !text.is_empty()).unwrap_or("0");
        text.parse().map_err(|_| Code::BadRequest.because(format!("`{name}` must be a whole number")))
    }
}
