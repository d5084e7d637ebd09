//! What all commands work on: the selected topics of a cluster, and the destination of their tables.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_client_sdk::{Client, Error, Topic};
use tokio::time::{sleep, timeout};

use crate::catalog::{TableError, Warehouse};
use crate::columns::sql_name;
use crate::source::{Listing, Source, SourceTopic};

const LEADER_POLL: Duration = Duration::from_millis(250);

pub struct Selection {
    pub includes: Box<dyn Fn(&Topic) -> bool + Send + Sync>,
    /// Replaces the table name that is derived from the topic's name.
    pub table: Option<String>,
}

pub struct Tables {
    pub(crate) source: Source,
    pub(crate) warehouse: Warehouse,
    selection: Selection,
    /// Whether a wait for leaders has timed out. An outage must not cost one timeout for each topic.
    has_timed_out: AtomicBool,
}

impl Tables {
    pub fn new(client: &Client, warehouse: Warehouse, selection: Selection) -> Tables {
        Tables::of(Source::new(client), warehouse, selection)
    }

    pub(crate) fn of(source: Source, warehouse: Warehouse, selection: Selection) -> Tables {
        Tables { source, warehouse, selection, has_timed_out: AtomicBool::new(false) }
    }

    /// The selected topics that exist now.
    pub async fn list(&self) -> Result<Listing, Error> {
        self.source.list(&*self.selection.includes).await
    }

    /// Waits until the leaders of all partitions respond, and returns the topic with these leaders. Returns
    /// `None` after the client's timeout, or if the topic can no longer be listed.
    pub(crate) async fn await_leaders(&self, name: &str) -> Option<Arc<SourceTopic>> {
        let wait = async {
            while !self.has_timed_out.load(Ordering::Relaxed) {
                let topic = self.list().await.ok()?.remove(name)?;
                let bounds = self.source.bounds(&topic.metadata).await;
                if !bounds
                    .into_values()
                    .any(|it| matches!(it.map_err(TableError::from), Err(TableError::Retry(_))))
                {
                    return Some(topic);
                }
                sleep(LEADER_POLL).await;
            }
            None
        };
        let result = timeout(self.source.call_max(), wait).await;
        self.has_timed_out.fetch_or(result.is_err(), Ordering::Relaxed);
        result.ok()?
    }

    pub(crate) fn name_of(&self, topic: &str) -> String {
        self.selection.table.clone().unwrap_or_else(|| sql_name(topic))
    }
}
