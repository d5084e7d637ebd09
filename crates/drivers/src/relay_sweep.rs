//! Deletes the objects of the relay. They are needed for a few seconds, so each sweep deletes those that the previous one has found.
//! That depends on no clock, and on no record of who has written what.

use std::collections::BTreeSet;

use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_tier::{Store, StoreError};

/// The name of an object. `folder` is the relay's folder of the cluster.
#[must_use]
pub fn object_name(folder: &str, uploader: BrokerId, id: Uuid) -> String {
    format!("{folder}/{uploader}/{id}")
}

/// The sweeps of one broker.
#[derive(Debug, Default)]
pub struct RelaySweep {
    found: BTreeSet<String>,
    /// The number of listings so far.
    pub lists: u64,
    /// The number of requests so far that delete objects.
    pub deletions: u64,
}

impl RelaySweep {
    /// Sweeps the objects of the brokers for which `is_own` is true. Returns whether any broker had objects.
    ///
    /// # Errors
    /// A request has failed. The next sweep repeats it.
    pub async fn run(
        &mut self,
        store: &impl Store,
        folder: &str,
        is_own: impl Fn(BrokerId) -> bool,
    ) -> Result<bool, StoreError> {
        self.lists += 1;
        let directories = store.directories(folder).await?;
        let uploaders: Vec<BrokerId> =
            directories.iter().filter_map(|it| it.parse().ok().map(BrokerId)).collect();
        let mut found = BTreeSet::new();
        for uploader in uploaders.iter().filter(|id| is_own(**id)) {
            let directory = format!("{folder}/{uploader}");
            self.lists += 1;
            found.extend(store.files(&directory).await?.iter().map(|name| format!("{directory}/{name}")));
        }
        let old: Vec<String> = found.intersection(&self.found).cloned().collect();
        self.found = found;
        if !old.is_empty() {
            self.deletions += 1;
            store.delete(&old).await?;
        }
        Ok(!uploaders.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_tier::{MemoryStore, at_once};

    use super::*;

    #[test]
    fn an_object_is_deleted_by_the_second_sweep_that_finds_it() {
        let (store, mut sweep) = (MemoryStore::default(), RelaySweep::default());
        let mut run = |added: &[&str]| {
            added.iter().for_each(|name| store.put(name, Bytes::new()));
            let has_objects = at_once(sweep.run(&store, "c/relay", |id| id.0 != 2)).unwrap();
            (has_objects, store.names().join(" "))
        };
        assert_eq!(run(&["c/topic/0/a"]), (false, "c/topic/0/a".to_owned()));
        assert_eq!(run(&["c/relay/1/a", "c/relay/2/a"]).1, "c/relay/1/a c/relay/2/a c/topic/0/a");
        assert_eq!(run(&["c/relay/1/b", "c/relay/3/a"]).1, "c/relay/1/b c/relay/2/a c/relay/3/a c/topic/0/a");
        assert_eq!(run(&[]), (true, "c/relay/2/a c/topic/0/a".to_owned()));
    }
}
