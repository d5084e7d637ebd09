//! The log directories of the online brokers, arranged for looking up replicas.

use std::collections::HashMap;

use ottla_client_sdk::{Admin, Error, LogDirectory, TopicPartition};

use crate::lookups::{PATIENCE, briefly};

#[derive(Default)]
pub struct Directories {
    pub all: Vec<LogDirectory>,
    /// The index of the directory, and the size.
    replicas: HashMap<TopicPartition, Vec<(usize, i64)>>,
    futures: HashMap<TopicPartition, Vec<(usize, i64)>>,
}

/// A replica, or its copy in another directory of its broker.
pub struct Stored<'a> {
    pub path: &'a str,
    pub bytes: i64,
}

impl Directories {
    pub fn new(all: Vec<LogDirectory>) -> Directories {
        let mut found = Directories::default();
        for (index, directory) in all.iter().enumerate() {
            for (place, bytes) in &directory.replicas {
                found.replicas.entry(place.clone()).or_default().push((index, *bytes));
            }
            for future in &directory.future_replicas {
                found.futures.entry(future.place.clone()).or_default().push((index, future.size_bytes));
            }
        }
        Directories { all, ..found }
    }

    /// # Errors
    /// Errors that keep a broker from answering.
    pub async fn ask(admin: &Admin) -> Result<Directories, Error> {
        admin.describe_log_directories().await.map(Directories::new)
    }

    /// `None` if the user may not see them, or a broker does not answer soon.
    pub async fn ask_briefly(admin: &Admin) -> Option<Directories> {
        briefly(PATIENCE, Directories::ask(admin)).await
    }

    /// The size of a partition's largest replica.
    pub fn bytes(&self, place: &TopicPartition) -> i64 {
        self.replicas.get(place).into_iter().flatten().fold(0, |most, (_, bytes)| most.max(*bytes))
    }

    pub fn replica(&self, place: &TopicPartition, broker: i32) -> Option<Stored<'_>> {
        self.on_broker(self.replicas.get(place)?, broker)
    }

    /// The copy of a replica that is being moved to another directory.
    pub fn future(&self, place: &TopicPartition, broker: i32) -> Option<Stored<'_>> {
        self.on_broker(self.futures.get(place)?, broker)
    }

    fn on_broker(&self, copies: &[(usize, i64)], broker: i32) -> Option<Stored<'_>> {
        let (index, bytes) = copies.iter().find(|(index, _)| self.all[*index].broker == broker)?;
        Some(Stored { path: &self.all[*index].path, bytes: *bytes })
    }
}
