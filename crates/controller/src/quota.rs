//! Quotas for what clients may store in the metadata, since every node holds all of it. They also limit what one request changes: an entry
//! that is too large for the other nodes could never be committed.
//!
//! The rule is not that of the broker's budget, which keeps half for others: topics stay, and a cluster with a single user has to be able
//! to use most of its limits.

use ottla_cluster::config::ConfigMap;
use ottla_cluster::image::{MetadataRecord, TopicUsage, settings_bytes};
use ottla_cluster::limits::{OWNERS_SHARE, REQUEST_RECORDS_BYTES_MAX, RESOURCE_SETTINGS_BYTES_MAX};
use ottla_cluster::topic_name::is_internal;
use ottla_protocol::generated::ErrorCode;

use super::{Controller, Refusal};

/// Bytes that the records of one request may still take.
pub(super) struct RequestBudget(usize);

impl Default for RequestBudget {
    fn default() -> Self {
        Self(REQUEST_RECORDS_BYTES_MAX)
    }
}

impl RequestBudget {
    /// Subtracts the size of the records for one part of the request.
    ///
    /// # Errors
    /// When the records do not fit in addition to those of the earlier parts, or cannot be encoded.
    pub(super) fn charge(&mut self, records: Vec<MetadataRecord>) -> Result<Vec<MetadataRecord>, Refusal> {
        let mut bytes = 0;
        for record in &records {
            bytes += record.encode().map_err(|error| (ErrorCode::InvalidRequest, error.to_string()))?.len();
        }
        self.0 = self.0.checked_sub(bytes).ok_or_else(|| {
            let text = format!(
                "The changes of one request may take {REQUEST_RECORDS_BYTES_MAX} bytes: send another request for this one."
            );
            (ErrorCode::PolicyViolation, text)
        })?;
        Ok(records)
    }
}

/// A limit for all topics together.
struct Quota {
    most: usize,
    what: &'static str,
    of: fn(TopicUsage) -> usize,
}

impl Controller<'_> {
    /// Refuses partitions beyond the limit of the cluster, or beyond the share of the topic's owner.
    pub(super) fn check_partitions_quota(
        &self,
        topic: &str,
        owner: Option<&str>,
        partitions: usize,
    ) -> Result<(), Refusal> {
        let most = self.settings.partitions_max;
        let what = "partitions (ottla.partitions.max)";
        self.check_quota(&Quota { most, what, of: |usage| usage.partitions }, topic, owner, partitions)
    }

    /// Refuses `bytes` of additional topic settings beyond the limit of the cluster, or beyond the share of the topic's owner.
    pub(super) fn check_settings_quota(
        &self,
        topic: &str,
        owner: Option<&str>,
        bytes: usize,
    ) -> Result<(), Refusal> {
        let most = self.settings.settings_bytes_max;
        let what = "bytes of topics' settings";
        self.check_quota(&Quota { most, what, of: |usage| usage.settings_bytes }, topic, owner, bytes)
    }

    /// The brokers' own topics are exempt: a user who fills the cluster must not keep others from having groups.
    fn check_quota(
        &self,
        quota: &Quota,
        topic: &str,
        owner: Option<&str>,
        more: usize,
    ) -> Result<(), Refusal> {
        if more == 0 || is_internal(topic) {
            return Ok(());
        }
        let (Quota { most, what, of }, usage) = (quota, self.image.usage());
        let Some(left) = most.checked_sub(of(usage.total()) + more) else {
            return Err((ErrorCode::PolicyViolation, format!("The cluster may have at most {most} {what}.")));
        };
        match owner {
            Some(owner) if (of(usage.of_owner(owner)) + more) / OWNERS_SHARE > left => {
                let text = format!(
                    "The cluster may have at most {most} {what}, and {owner} has so many that the rest is reserved for others."
                );
                Err((ErrorCode::PolicyViolation, text))
            }
            _ => Ok(()),
        }
    }
}

/// By how many bytes the settings of a resource grow; 0 when they do not.
///
/// # Errors
/// When they grow beyond what one resource may have.
pub(super) fn settings_growth(
    resource: &str,
    before: &ConfigMap,
    after: &ConfigMap,
) -> Result<usize, Refusal> {
    let bytes = settings_bytes(resource, after);
    let more = bytes.saturating_sub(settings_bytes(resource, before));
    if more > 0 && bytes > RESOURCE_SETTINGS_BYTES_MAX {
        let text = format!(
            "The settings of '{resource}' would take {bytes} bytes together, at most {RESOURCE_SETTINGS_BYTES_MAX} are allowed."
        );
        return Err((ErrorCode::InvalidConfig, text));
    }
    Ok(more)
}
