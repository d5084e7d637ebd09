//! Tables without a catalog: a commit creates the next `metadata/vN.metadata.json`, unless that exists.
//!
//! The highest number in a listing is the current version. `version-hint.text` is only written for readers.
//! Old versions are deleted, so a writer that was frozen can create one of them again. Such a file is harmless,
//! because a higher one exists, but its writer must not take it for a commit.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use ottla_bucket::Entry;
use serde_json::json;

use super::{Catalog, Host, Store, TableError};
use crate::commit::DAY_MS;
use crate::commit::planted::Bug;
use crate::iceberg::metadata::{Definition, METADATA_PATH, Metadata, PREVIOUS_VERSIONS_MAX};
use crate::iceberg::update::Update;

/// Maximum number of attempts to catch up with other writers.
const ATTEMPTS_MAX: usize = 5;

pub(crate) struct Directory {
    pub root: String,
    pub store: Arc<dyn Store>,
    pub host: Arc<dyn Host>,
}

impl Directory {
    fn metadata_directory(&self, name: &str) -> String {
        format!("{}/{name}/metadata", self.root)
    }

    fn version_url(&self, name: &str, version: u64) -> String {
        format!("{}/{}", self.metadata_directory(name), version_name(version))
    }

    async fn versions(&self, name: &str) -> Result<BTreeSet<u64>, TableError> {
        self.versions_in(name, &self.store.list(&self.metadata_directory(name)).await?)
    }

    fn versions_in(&self, name: &str, entries: &[Entry]) -> Result<BTreeSet<u64>, TableError> {
        let mut versions = BTreeSet::new();
        for entry in entries {
            let Some(stem) = entry.name.strip_suffix(".metadata.json").filter(|stem| !stem.starts_with('.'))
            else {
                continue;
            };
            let version =
                stem.strip_prefix('v').and_then(|digits| digits.parse::<u32>().ok()).ok_or_else(|| {
                    let problem = format!(
                        "another program has written {}/{}",
                        self.metadata_directory(name),
                        entry.name
                    );
                    TableError::paused(
                        problem,
                        "use --catalog if a catalog manages this table, or choose another location",
                    )
                })?;
            versions.insert(version.into());
        }
        Ok(versions)
    }

    async fn newest(&self, name: &str) -> Result<Option<(u64, Metadata)>, TableError> {
        let Some(&version) = self.versions(name).await?.last() else { return Ok(None) };
        let url = self.version_url(name, version);
        let metadata: Metadata =
            serde_json::from_slice(&self.store.require(&url, None).await?).map_err(|error| {
                TableError::paused(
                    format!("cannot read {url}: {error}"),
                    "restore the file, or delete it to return to the previous version",
                )
            })?;
        // Paths are absolute, so the maintenance of a copy would delete files of the original.
        if metadata.location != format!("{}/{name}", self.root) {
            let problem =
                format!("the table was created at {}, and has been moved or copied", metadata.location);
            return Err(TableError::paused(problem, "use it at that location, or choose an empty one"));
        }
        Ok(Some((version, metadata)))
    }

    async fn create_version(
        &self,
        name: &str,
        version: u64,
        metadata: &Metadata,
    ) -> Result<bool, TableError> {
        let json = serde_json::to_vec(metadata).expect("metadata has only string keys");
        self.store.create(&self.version_url(name, version), json.into()).await
    }

    fn hint_url(&self, name: &str) -> String {
        format!("{}/version-hint.text", self.metadata_directory(name))
    }

    /// Whether this is the temporary file of a writer that was killed.
    fn is_abandoned(&self, entry: &Entry) -> bool {
        let Some((target, random)) = entry.name.strip_suffix(".tmp").and_then(|stem| stem.rsplit_once('.'))
        else {
            return false;
        };
        random.len() == 16
            && (target.ends_with(".metadata.json") || target == "version-hint.text")
            && (1..self.host.now_ms() - DAY_MS).contains(&entry.modified_ms)
    }

    /// Points readers to the newest version, and deletes old versions.
    async fn publish(&self, name: &str, mut version: u64) -> Result<(), TableError> {
        for _ in 0..ATTEMPTS_MAX {
            self.store.write(&self.hint_url(name), version.to_string().into()).await?;
            let entries = self.store.list(&self.metadata_directory(name)).await?;
            let versions = self.versions_in(name, &entries)?;
            // This write may have replaced the hint of a faster writer.
            if let Some(newer) = versions.last().filter(|newest| **newest > version) {
                version = *newer;
                continue;
            }
            let old = versions.range(..version.saturating_sub(PREVIOUS_VERSIONS_MAX as u64));
            let mut old = Vec::from_iter(old.copied().map(version_name));
            old.extend(entries.into_iter().filter(|it| self.is_abandoned(it)).map(|it| it.name));
            return self.store.delete(&self.metadata_directory(name), &old).await;
        }
        // The faster writer is still active, and replaces the hint with its next commit or reload.
        Ok(())
    }
}

#[async_trait]
impl Catalog for Directory {
    async fn load(&self, name: &str, is_writer: bool) -> Result<Option<Metadata>, TableError> {
        let Some((version, metadata)) = self.newest(name).await? else { return Ok(None) };
        if is_writer
            && metadata.properties.contains_key(METADATA_PATH)
            && self
                .store
                .read(&self.hint_url(name), None)
                .await?
                .is_none_or(|hint| hint != version.to_string().as_bytes())
        {
            self.publish(name, version).await?;
        }
        Ok(Some(metadata))
    }

    async fn create(&self, name: &str, definition: &Definition) -> Result<(), TableError> {
        let hex = format!("{:016x}{:016x}", self.host.random(), self.host.random());
        let uuid =
            format!("{}-{}-4{}-8{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..]);
        let mut metadata =
            Metadata::new(definition, uuid, format!("{}/{name}", self.root), self.host.now_ms());
        // This keeps the listing of versions short. It also makes Iceberg's Hadoop catalog, whose commits are
        // not safe beside ours, refuse to write to the table.
        metadata
            .properties
            .insert(METADATA_PATH.to_owned(), format!("{}/manifests", self.metadata_directory(name)));
        self.create_version(name, 1, &metadata).await.map(drop)
    }

    async fn update(&self, name: &str, update: &Update) -> Result<Option<Metadata>, TableError> {
        let Some((previous, mut metadata)) = self.newest(name).await? else { return Ok(None) };
        let entry = json!({"timestamp-ms": metadata.last_updated_ms, "metadata-file": self.version_url(name, previous)});
        metadata.metadata_log.push(entry);
        metadata.metadata_log.drain(..metadata.metadata_log.len().saturating_sub(PREVIOUS_VERSIONS_MAX));
        let version = previous + 1;
        if !update.apply(&mut metadata, self.host.now_ms())
            || !self.create_version(name, version, &metadata).await?
        {
            return Ok(None);
        }
        if !Bug::UnconfirmedVersion.is_planted() {
            let versions = self.versions(name).await?;
            if versions.last() != Some(&version) {
                return Ok(None);
            }
            if !versions.contains(&previous) {
                // The table was deleted meanwhile. This file would revive it, or hide its replacement.
                self.store.delete(&self.metadata_directory(name), &[version_name(version)]).await?;
                return Ok(None);
            }
        }
        self.publish(name, version).await?;
        Ok(Some(metadata))
    }

    fn store(self: Arc<Self>, _: &str) -> Arc<dyn Store> {
        self.store.clone()
    }
}

fn version_name(version: u64) -> String {
    format!("v{version}.metadata.json")
}
