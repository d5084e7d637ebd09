//! Features: names with levels that the whole cluster has finalized. A level determines what nodes may write to each other and to disk,
//! so a node that does not know it must not take part (KIP-584).

use std::collections::BTreeMap;
use std::fmt;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::api_versions::{
    ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};

use crate::image::MetadataImage;

/// The feature whose level says what the nodes of a cluster may write to each other and to disk.
pub const OTTLA_FEATURE: &str = "ottla.version";
/// The lowest level that this program can work with.
pub const OTTLA_FEATURE_LEVEL_MIN: i16 = 1;
/// The level that a new cluster begins with, and the highest that this program knows.
pub const OTTLA_FEATURE_LEVEL: i16 = 14;
/// From this level on the controller maintains eligible leader replicas (KIP-966). A controller that does not know them would leave them
/// unchanged while it decides, and its successor would rely on replicas that lack records.
pub const ELIGIBLE_LEADERS_LEVEL: i16 = 2;
/// From this level on `__consumer_offsets` is created so that groups live in the partitions where Kafka puts them. A node that does not
/// know this would look for half of the groups elsewhere.
pub const KAFKA_HASH_LEVEL: i16 = 3;
/// From this level on transactions are served. A replica that does not know them would show aborted records as soon as it leads.
pub const TRANSACTIONS_LEVEL: i16 = 4;
/// From this level on log directories have a journal. After a power loss, a broker that does not replay it would lack acknowledged records.
pub const JOURNAL_LEVEL: i16 = 5;
/// From this level on there are consumer, share and streams groups. A broker that skips their records would take such a group for an empty
/// one, and expire its offsets.
pub const GROUP_TYPES_LEVEL: i16 = 6;
/// From this level on the metadata has client quotas. A node that does not know their records cannot apply the log.
pub const QUOTAS_LEVEL: i16 = 7;
/// From this level on replicas move between log directories. A broker that does not finish an interrupted move could find a log twice, or
/// not at all.
pub const DIRECTORY_MOVES_LEVEL: i16 = 7;
/// From this level on other logs can be copied into topics. A node that does not know the records of copies cannot apply the log.
pub const COPIES_LEVEL: i16 = 8;
/// From this level on topics are compacted while they are closed for a copy. The command of earlier releases would take what is removed
/// for a difference from the source.
pub const CLOSED_COMPACTION_LEVEL: i16 = 10;
/// From this level on topics can be protected from deletion, and validate records against schemas. A node that does not know these settings
/// would delete the topic, or append anything.
pub const SCHEMAS_LEVEL: i16 = 9;
/// From this level on topics can be tiered. A node that does not know the records of tiers cannot apply the log.
pub const TIERING_LEVEL: i16 = 9;
/// From this level on the bucket of tiered storage has an owner mark. A node that does not know its record cannot apply the log.
pub const BUCKET_OWNER_LEVEL: i16 = 10;
/// From this level on the GUIDs of schemas cover their rule sets. A broker that does not know it cannot resolve those, and drops rule sets.
pub const RULE_SETS_LEVEL: i16 = 10;
/// From this level on journals are recycled, segments are written behind them, and recovery begins in the middle of a segment. A broker
/// that does not know these files can neither replay them nor keep them up to date.
pub const WRITE_BEHIND_LEVEL: i16 = 10;
/// From this level on copies have rounds and shared notes, and topics can be sealed. A node that does not know the records cannot apply
/// the log, and would take the producers of a sealed topic for those of another cluster.
pub const STANDBY_LEVEL: i16 = 10;
/// From this level on a share group can have a backoff. A leader that does not know its keys would use up a record's deliveries at once.
pub const SHARE_BACKOFF_LEVEL: i16 = 10;
/// From this level on nodes write the files, records and fields by which a damaged or stale disk is recognized and repaired. A node that
/// does not know them would leave them outdated, and a later start would take an intact disk for a damaged one.
pub const DISK_CHECKS_LEVEL: i16 = 11;
/// From this level on brokers can be degraded and cordoned. A node that does not know the record cannot apply the log, and a leader would
/// commit alone after a slow replica has left its ISR.
pub const BROKER_CONDITIONS_LEVEL: i16 = 11;
/// From this level on the metadata says which process copies into a topic, and what problems it reports. A node that does not know these
/// fields would drop them from its snapshots.
pub const COPY_STATUS_LEVEL: i16 = 11;
/// From this level on brokers are degraded for broken links, and echo large probes. A node that does not
/// know these causes cannot apply the log.
pub const BROKEN_LINKS_LEVEL: i16 = 12;
/// From this level on a copy lists the groups that wait for their offsets. A node that does not know the field
/// would let them start, and drop it from its snapshots.
pub const PENDING_GROUPS_LEVEL: i16 = 12;
/// From this level on a leader that is alive hands a partition over itself, once a successor has its log. A leader that does not know the
/// request would keep leading, and a controller that does not know it would drop it from its snapshots.
pub const HANDOVER_LEVEL: i16 = 13;
/// From this level on a broker whose disk hangs asks other brokers to test their disks. A broker that does not know the request would never
/// count as able to take over.
pub const PEER_DISK_CHECKS_LEVEL: i16 = 13;
/// From this level on brokers store their doubts about a clock, and delay deletion for a peer whose clock is behind. A broker that does not
/// know this would leave the file outdated, and delete that peer's records early.
pub const CLOCK_DELAYS_LEVEL: i16 = 13;
/// From this level on a follower may fetch from one leader over several connections. A leader that does not know this keeps only two
/// sessions of each follower.
pub const FETCH_LANES_LEVEL: i16 = 13;
/// From this level on the defaults apply on which nodes must agree, such as two in-sync replicas for a partition with three. A leader with
/// the earlier default would commit alone, while the controller counts the replicas that have left its ISR as eligible.
pub const SAFE_DEFAULTS_LEVEL: i16 = 14;
/// A broker that lists this feature has a coordinator in its process. The feature is never finalized, and brokers of earlier releases do
/// not list it.
pub const COORDINATOR_FEATURE: &str = "ottla.coordinator";
/// A broker that lists this feature enforces access control entries for networks, and for every spelling of an address. It is never
/// finalized either.
pub const ACL_NETWORKS_FEATURE: &str = "ottla.acl.networks";

/// A broker that lists this feature was started with `min.insync.replicas=1`. The controller then does not apply its higher default, under
/// which that broker could not commit alone. The feature is never finalized.
pub const MIN_INSYNC_ONE_FEATURE: &str = "ottla.min.insync.one";
/// A broker with `ottla.faults.enable` registers with this feature. It is never finalized.
pub const FAULTS_FEATURE: &str = "ottla.faults";
/// A broker that lists this feature has a bucket for tiered topics. It is never finalized either.
pub const REMOTE_STORAGE_FEATURE: &str = "ottla.remote.storage";

/// Kafka's features that clients look for, each with the levels of Kafka 4.4 and the level of [`OTTLA_FEATURE`] from which it has the
/// highest. They are derived, and never stored: a node refuses metadata with a feature that it does not know.
const KAFKA_FEATURES: &[(&str, Levels, i16)] = &[
    ("eligible.leader.replicas.version", Levels { min: 0, max: 1 }, ELIGIBLE_LEADERS_LEVEL),
    ("group.version", Levels { min: 0, max: 1 }, GROUP_TYPES_LEVEL),
    // Voters can be added and removed (KIP-853).
    ("kraft.version", Levels { min: 0, max: 1 }, OTTLA_FEATURE_LEVEL_MIN),
    // From 3.3-IV3 to 4.4-IV2.
    ("metadata.version", Levels { min: 7, max: 33 }, OTTLA_FEATURE_LEVEL_MIN),
    ("share.version", Levels { min: 0, max: 2 }, GROUP_TYPES_LEVEL),
    ("streams.version", Levels { min: 0, max: 1 }, GROUP_TYPES_LEVEL),
    ("transaction.version", Levels { min: 0, max: 2 }, TRANSACTIONS_LEVEL),
];
/// Clients that ask with an earlier version of ApiVersions fail on a feature whose lowest level is 0 (KAFKA-17011).
const LEVEL_ZERO_SINCE: i16 = 4;

/// The levels of one feature that a program can work with, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Levels {
    /// The lowest.
    pub min: i16,
    /// The highest.
    pub max: i16,
}

impl Levels {
    /// Whether `level` is within the range.
    #[must_use]
    pub fn contains(self, level: i16) -> bool {
        (self.min..=self.max).contains(&level)
    }
}

impl fmt::Display for Levels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.min, self.max)
    }
}

/// The features that a program knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Features(BTreeMap<String, Levels>);

/// Why a node cannot take part in a cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FeatureMismatch {
    /// The cluster has finalized a higher level than this program knows.
    #[error(
        "the cluster has finalized {feature} at level {level}, this program knows up to {known}: it is too old"
    )]
    TooOld {
        /// The feature.
        feature: String,
        /// Its level in the cluster.
        level: i16,
        /// The highest level that is known here.
        known: i16,
    },
    /// The cluster has finalized a lower level than this program needs.
    #[error(
        "the cluster has finalized {feature} at level {level}, this program needs at least {needed}: it is too new"
    )]
    TooNew {
        /// The feature.
        feature: String,
        /// Its level in the cluster.
        level: i16,
        /// The lowest level that this program can work with.
        needed: i16,
    },
}

impl Features {
    /// The features of this program.
    #[must_use]
    pub fn known() -> Self {
        Self::new([(OTTLA_FEATURE, Levels { min: OTTLA_FEATURE_LEVEL_MIN, max: OTTLA_FEATURE_LEVEL })])
    }

    /// The features of a program that knows the given ones.
    pub fn new<'a>(features: impl IntoIterator<Item = (&'a str, Levels)>) -> Self {
        Self(features.into_iter().map(|(name, levels)| (name.to_owned(), levels)).collect())
    }

    /// The levels of a feature; `None` for one that is not known.
    #[must_use]
    pub fn levels(&self, feature: &str) -> Option<Levels> {
        self.0.get(feature).copied()
    }

    /// All features, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Levels)> {
        self.0.iter().map(|(name, levels)| (name.as_str(), *levels))
    }

    /// Whether this program can work with what the cluster has finalized.
    ///
    /// # Errors
    /// The program is too old or too new, and must stop.
    pub fn check(&self, image: &MetadataImage) -> Result<(), FeatureMismatch> {
        for (feature, level) in image.features() {
            let known = self.levels(feature).unwrap_or(Levels { min: 0, max: 0 });
            let feature = feature.to_owned();
            if level > known.max {
                return Err(FeatureMismatch::TooOld { feature, level, known: known.max });
            }
            if level < known.min {
                return Err(FeatureMismatch::TooNew { feature, level, needed: known.min });
            }
        }
        Ok(())
    }
}

/// Whether other logs may be copied into topics.
///
/// # Errors
/// The error for clients, as long as a node may be too old for that.
pub fn check_copies_level(image: &MetadataImage) -> Result<(), (ErrorCode, String)> {
    if image.feature(OTTLA_FEATURE) >= COPIES_LEVEL {
        return Ok(());
    }
    let text = format!(
        "Copying into topics needs {OTTLA_FEATURE} {COPIES_LEVEL}: upgrade all nodes, then run `ottla cluster upgrade`."
    );
    Err((ErrorCode::UnsupportedVersion, text))
}

/// If `feature` is one of Kafka's: its present level, and the level of [`OTTLA_FEATURE`] from which it is on.
pub fn derived(image: &MetadataImage, feature: &str) -> Option<(i16, i16)> {
    let &(_, levels, since) = KAFKA_FEATURES.iter().find(|(name, ..)| *name == feature)?;
    Some((if image.feature(OTTLA_FEATURE) >= since { levels.max } else { 0 }, since))
}

/// A response to ApiVersions in this `version`, with nothing but the features: the levels that this program supports, and those that the
/// cluster has finalized.
#[must_use]
pub fn api_versions(image: &MetadataImage, version: i16) -> ApiVersionsResponse {
    let known = Features::known();
    let kafkas = KAFKA_FEATURES.iter().map(|&(name, levels, _)| (name, levels));
    let supported =
        known.iter().chain(kafkas).filter(|(_, levels)| levels.min > 0 || version >= LEVEL_ZERO_SINCE);
    let supported = supported.map(|(name, levels)| SupportedFeatureKey {
        name: name.into(),
        min_version: levels.min,
        max_version: levels.max,
        ..SupportedFeatureKey::default()
    });
    let on = KAFKA_FEATURES.iter().filter(|(.., since)| image.feature(OTTLA_FEATURE) >= *since);
    let finalized = image.features().chain(on.map(|&(name, levels, _)| (name, levels.max)));
    let finalized = finalized.map(|(name, level)| FinalizedFeatureKey {
        name: name.into(),
        max_version_level: level,
        min_version_level: level,
        ..FinalizedFeatureKey::default()
    });
    ApiVersionsResponse {
        supported_features: supported.collect(),
        finalized_features_epoch: image.index(),
        finalized_features: finalized.collect(),
        ..ApiVersionsResponse::default()
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::generated::records::FeatureLevelRecord;

    use super::*;
    use crate::image::MetadataDelta;

    fn finalized(name: &str, feature_level: i16) -> MetadataImage {
        let mut image = MetadataImage::default();
        let record = FeatureLevelRecord { name: name.into(), feature_level, ..FeatureLevelRecord::default() };
        image.apply(&record.into(), &mut MetadataDelta::default()).unwrap();
        image
    }

    #[test]
    fn a_program_says_whether_it_is_too_old_or_too_new() {
        let program = Features::new([("f", Levels { min: 2, max: 3 })]);
        let judged = |name, level| program.check(&finalized(name, level)).map_err(|error| error.to_string());
        assert_eq!(program.check(&MetadataImage::default()), Ok(()), "nothing is finalized yet");
        assert_eq!((judged("f", 2), judged("f", 3)), (Ok(()), Ok(())));
        assert!(judged("f", 4).unwrap_err().ends_with("knows up to 3: it is too old"));
        assert!(judged("f", 1).unwrap_err().ends_with("needs at least 2: it is too new"));
        assert!(judged("g", 1).unwrap_err().ends_with("knows up to 0: it is too old"));
    }

    #[test]
    fn kafkas_features_follow_the_finalized_level() {
        let told = |level, version| {
            let response = api_versions(&finalized(OTTLA_FEATURE, level), version);
            let supported = response.supported_features.iter().find(|key| key.name == "transaction.version");
            let finalized = response.finalized_features.iter().find(|key| key.name == "transaction.version");
            (
                supported.map(|key| (key.min_version, key.max_version)),
                finalized.map(|key| key.max_version_level),
            )
        };
        assert_eq!(told(TRANSACTIONS_LEVEL - 1, 4), (Some((0, 2)), None));
        assert_eq!(told(TRANSACTIONS_LEVEL, 4), (Some((0, 2)), Some(2)));
        assert_eq!(told(TRANSACTIONS_LEVEL, 3), (None, Some(2)), "KAFKA-17011");
    }

    #[test]
    fn this_program_can_found_a_cluster() {
        assert_eq!(Features::known().check(&finalized(OTTLA_FEATURE, OTTLA_FEATURE_LEVEL)), Ok(()));
        assert_eq!(Features::known().check(&finalized(OTTLA_FEATURE, OTTLA_FEATURE_LEVEL_MIN)), Ok(()));
    }
}
