//! The file that makes a backup complete, and tells all of it but the batches.
//!
//! Its first line is a seal, `{"ottla_backup":VERSION,"checksum":"…"}`, whose checksum covers the version and all further lines. That
//! stays so in later versions, so that a newer manifest is told from a damaged one.

use std::collections::BTreeSet;

use ottla_client_sdk::{Acl, Operation, PatternType, Permission, ResourceType};
use ottla_client_sdk::{Quota, QuotaEntity, QuotaKey, QuotaName};
use serde::{Deserialize, Serialize};

use super::chunk::{Chunk, checksum};
use crate::cluster::subjects::TopicSchema;
use crate::model::{Cut, Partition, Position, Security, Topic};
use crate::report::Note;

pub(super) const VERSION: u32 = 1;
/// Enough for the chunks of some 50 TiB.
pub(super) const MANIFEST_BYTES_MAX: u64 = 1 << 30;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub number: u64,
    /// When the backup was begun. It has all that was committed before.
    pub time_ms: i64,
    pub cluster_id: String,
    pub topics: Vec<StoredTopic>,
    pub positions: Vec<Position>,
    pub acls: Vec<StoredAcl>,
    pub quotas: Vec<StoredQuota>,
    /// A restore compares its target with this and with the SCRAM users. Older backups have neither.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security: Option<Security>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users: Option<Vec<String>>,
    /// The schemas of the topics, if `_schemas` is not among them. A restore only compares its target with these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub schemas: Vec<TopicSchema>,
    /// What could not be read from the cluster.
    pub notes: Vec<Note>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StoredTopic {
    pub topic: Topic,
    pub logs: Vec<StoredLog>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StoredLog {
    pub cut: Cut,
    /// Without a hole from the cut's start to the end of its tail.
    pub chunks: Vec<Chunk>,
    /// All its records are missing, and their offsets are unknown.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_offline: bool,
}

/// Why a manifest cannot be used.
#[derive(Debug)]
pub(super) enum Unreadable {
    /// The rest of a sentence that begins with the file's name.
    Damaged(String),
    Newer(u32),
}

#[derive(Deserialize)]
struct Seal {
    ottla_backup: u32,
}

/// The first line for `body`.
pub(super) fn seal(version: u32, body: &[u8]) -> String {
    format!("{{\"ottla_backup\":{version},\"checksum\":\"{:016x}\"}}\n", checksum(body) ^ u64::from(version))
}

impl Manifest {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut file = serde_json::to_vec(self).expect("all keys are texts or numbers");
        file.push(b'\n');
        let seal = seal(VERSION, &file);
        file.splice(..0, seal.into_bytes());
        file
    }

    pub(super) fn decode(file: &[u8], number: u64) -> Result<Manifest, Unreadable> {
        let damaged = |flaw: &str| Unreadable::Damaged(flaw.to_owned());
        let (line, body) = file.split_at(file.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1));
        let Seal { ottla_backup: version } =
            serde_json::from_slice(line).map_err(|_| damaged("has no valid manifest header"))?;
        if line != seal(version, body).as_bytes() {
            return Err(damaged(if line.ends_with(b"\r\n") {
                "does not match its checksum: its line ends were changed, as by a transfer in text mode"
            } else {
                "does not match its checksum"
            }));
        }
        if version > VERSION {
            return Err(Unreadable::Newer(version));
        }
        let manifest: Manifest = serde_json::from_slice(body)
            .map_err(|error| damaged(&format!("cannot be parsed at column {}", error.column())))?;
        if manifest.number != number {
            return Err(damaged(&format!("is the manifest of backup {}", manifest.number)));
        }
        let mut names = BTreeSet::new();
        let is_consistent =
            manifest.topics.iter().all(|stored| names.insert(&stored.topic.name) && stored.is_whole())
                && manifest.acls.iter().all(|acl| acl.read().is_some())
                && manifest.quotas.iter().all(|quota| quota.read().is_some());
        if is_consistent { Ok(manifest) } else { Err(damaged("contradicts itself")) }
    }
}

impl StoredTopic {
    pub(super) fn each_log(&self) -> impl Iterator<Item = (Partition<'_>, &StoredLog)> {
        self.topic.each_partition().zip(&self.logs)
    }

    fn is_whole(&self) -> bool {
        usize::try_from(self.topic.partitions) == Ok(self.logs.len())
            && self.logs.iter().all(StoredLog::is_whole)
    }
}

impl StoredLog {
    pub(super) fn is_whole(&self) -> bool {
        let Cut { start, end, ref tail } = self.cut;
        let mut reached = self.chunks.first().map_or(start, |first| first.from.min(start));
        let is_chain =
            self.chunks.iter().all(|chunk| std::mem::replace(&mut reached, chunk.next) == chunk.from);
        is_chain
            && (0..=end).contains(&start)
            && end <= reached
            && tail.values().all(|marker| *marker < reached)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.chunks.iter().map(|chunk| chunk.bytes).sum()
    }
}

/// With the names of Kafka's tools.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StoredAcl {
    resource_type: String,
    pattern_type: String,
    resource: String,
    principal: String,
    host: String,
    operation: String,
    permission: String,
}

impl StoredAcl {
    pub(super) fn new(acl: &Acl) -> Self {
        Self {
            resource_type: acl.resource_type.to_string(),
            pattern_type: acl.pattern_type.to_string(),
            resource: acl.resource.clone(),
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation.to_string(),
            permission: acl.permission.to_string(),
        }
    }

    pub(super) fn read(&self) -> Option<Acl> {
        let operation = Operation::from_name(&self.operation)?;
        let mut acl =
            Acl::allow(&self.principal, operation, ResourceType::from_name(&self.resource_type)?, "");
        acl.resource.clone_from(&self.resource);
        acl.pattern_type = PatternType::from_name(&self.pattern_type)?;
        acl.permission = Permission::from_name(&self.permission)?;
        Some(acl.from_host(&self.host))
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StoredQuota {
    /// Types, each with a name or `None` for the default.
    entity: Vec<(String, Option<String>)>,
    key: String,
    /// As text, since JSON has no infinity, and its parser may round.
    value: String,
}

impl StoredQuota {
    pub(crate) fn new(quota: &Quota) -> Self {
        let parts =
            [("user", &quota.entity.user), ("client-id", &quota.entity.client_id), ("ip", &quota.entity.ip)];
        let entity = parts
            .into_iter()
            .filter_map(|(kind, name)| Some((kind.to_owned(), name.as_ref()?.given().map(str::to_owned))));
        Self { entity: entity.collect(), key: quota.key.name().to_owned(), value: quota.value.to_string() }
    }

    pub(crate) fn read(&self) -> Option<Quota> {
        let entity = self.entity.iter().try_fold(QuotaEntity::default(), |entity, (kind, name)| {
            let name = name.as_deref().map_or(QuotaName::Default, QuotaName::from);
            match kind.as_str() {
                "user" => Some(entity.user(name)),
                "client-id" => Some(entity.client_id(name)),
                "ip" => Some(entity.ip(name)),
                _ => None,
            }
        })?;
        let key = QuotaKey::ALL.iter().find(|key| key.name() == self.key)?;
        Some(Quota::new(entity, *key, self.value.parse().ok()?))
    }
}
