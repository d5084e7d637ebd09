//! Names that members of a group use, such as those of topics.

use std::collections::BTreeMap;

use ottla_protocol::wire::Str;

/// How many members use each name.
#[derive(Debug, Default)]
pub(crate) struct Counts(BTreeMap<Str, usize>);

impl Counts {
    /// A member uses the `new` names in place of the `old` ones.
    pub fn replace<'a>(
        &mut self,
        old: impl IntoIterator<Item = &'a Str>,
        new: impl IntoIterator<Item = &'a Str>,
    ) {
        for name in new {
            *self.0.entry(name.clone()).or_default() += 1;
        }
        for name in old {
            let count = self.0.get_mut(name).expect("the name was counted when it was new");
            *count -= 1;
            if *count == 0 {
                self.0.remove(name);
            }
        }
    }

    pub fn count(&self, name: &str) -> usize {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// In ascending order.
    pub fn names(&self) -> impl Iterator<Item = &Str> {
        self.0.keys()
    }
}
