//! What all commands work on: the selected topics of a cluster, and the destination of their tables.

use ottla_client_sdk::{Client, Error, Topic};

use crate::catalog::Warehouse;
use crate::columns::sql_name;
use crate::source::{Listing, Source};

pub struct Selection {
    pub includes: Box<dyn Fn(&Topic) -> bool + Send + Sync>,
    /// Replaces the table name that is derived from the topic's name.
    pub table: Option<String>,
}

pub struct Tables {
    pub(crate) source: Source,
    pub(crate) warehouse: Warehouse,
    selection: Selection,
}

impl Tables {
    pub fn new(client: &Client, warehouse: Warehouse, selection: Selection) -> Tables {
        Tables { source: Source::new(client), warehouse, selection }
    }

    /// The selected topics that exist now.
    pub async fn list(&self) -> Result<Listing, Error> {
        self.source.list(&*self.selection.includes).await
    }

    pub(crate) fn name_of(&self, topic: &str) -> String {
        self.selection.table.clone().unwrap_or_else(|| sql_name(topic))
    }
}
