//! Features: names with levels that the whole cluster has finalized. A level determines what nodes may write to each other and to disk,
//! so a node that does not know it must not take part (KIP-584).
//!
//! A node runs at the last release's level or at its own. A cluster at a lower level is migrated before it serves, so no other code
//! has to consider lower levels, except to read what was stored at them.

use std::collections::BTreeMap;
use std::fmt;

use ottla_protocol::generated::api_versions::{
    ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};

use crate::image::MetadataImage;

/// The feature whose level says what the nodes of a cluster may write to each other and to disk.
pub const OTTLA_FEATURE: &str = "ottla.version";
/// The last release, from which a rolling upgrade is possible.
pub const LAST_RELEASE: &str = "0.1.4";
/// The level of [`LAST_RELEASE`], and the lowest at which this program runs.
pub const OTTLA_FEATURE_LEVEL_MIN: i16 = 13;
/// The level that a new cluster begins with, and the highest that this program knows.
pub const OTTLA_FEATURE_LEVEL: i16 = 14;
/// From this level on the defaults apply on which nodes must agree, such as two in-sync replicas for a partition with three. A leader with
/// the earlier default would commit alone, while the controller counts the replicas that have left its ISR as eligible.
pub const SAFE_DEFAULTS_LEVEL: i16 = 14;
/// From this level on a journal has several frames in flight. The last release cannot read their format.
pub const OVERLAPPING_FRAMES_LEVEL: i16 = 14;
/// From this level on topics can be relayed. The last release knows neither references to objects nor entries.
pub const RELAY_LEVEL: i16 = 14;
/// A broker that lists this feature has a coordinator in its process. The feature is never finalized.
pub const COORDINATOR_FEATURE: &str = "ottla.coordinator";
/// Every broker lists this feature, because a controller of the last release otherwise refuses access control entries for networks.
pub const ACL_NETWORKS_FEATURE: &str = "ottla.acl.networks";

/// A broker that lists this feature was started with `min.insync.replicas=1`. The controller then does not apply its higher default, under
/// which that broker could not commit alone. The feature is never finalized.
pub const MIN_INSYNC_ONE_FEATURE: &str = "ottla.min.insync.one";
/// A broker with `ottla.faults.enable` registers with this feature. It is never finalized.
pub const FAULTS_FEATURE: &str = "ottla.faults";
/// A broker that lists this feature has a bucket for tiered topics. It is never finalized either.
pub const REMOTE_STORAGE_FEATURE: &str = "ottla.remote.storage";
/// A broker that lists this feature has a bucket for the relay. It is never finalized either.
pub const RELAY_FEATURE: &str = "ottla.relay.storage";

/// Kafka's features that clients look for, with the levels of Kafka 4.4. Each is always at its highest level. They are never stored: a
/// node refuses metadata with a feature that it does not know.
const KAFKA_FEATURES: &[(&str, Levels)] = &[
    ("eligible.leader.replicas.version", Levels { min: 0, max: 1 }),
    ("group.version", Levels { min: 0, max: 1 }),
    // Voters can be added and removed (KIP-853).
    ("kraft.version", Levels { min: 0, max: 1 }),
    // From 3.3-IV3 to 4.4-IV2.
    ("metadata.version", Levels { min: 7, max: 33 }),
    ("share.version", Levels { min: 0, max: 2 }),
    ("streams.version", Levels { min: 0, max: 1 }),
    ("transaction.version", Levels { min: 0, max: 2 }),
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

/// The cluster has finalized a higher level than this program knows.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the cluster has finalized {feature} at level {level}, this program knows up to {known}: it is too old"
)]
pub struct ProgramTooOld {
    feature: String,
    level: i16,
    known: i16,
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

    /// Checks that this program can read what the cluster has finalized. It can read all lower levels.
    ///
    /// # Errors
    /// The program is too old, and must stop.
    pub fn check(&self, image: &MetadataImage) -> Result<(), ProgramTooOld> {
        for (feature, level) in image.features() {
            let known = self.levels(feature).map_or(0, |levels| levels.max);
            if level > known {
                return Err(ProgramTooOld { feature: feature.to_owned(), level, known });
            }
        }
        Ok(())
    }
}

/// True if the metadata is below [`OTTLA_FEATURE_LEVEL_MIN`], or has no level yet. Nothing may be decided or served with it.
#[must_use]
pub fn needs_migration(image: &MetadataImage) -> bool {
    image.feature(OTTLA_FEATURE) < OTTLA_FEATURE_LEVEL_MIN
}

/// The level of `feature`, if it is one of Kafka's.
#[must_use]
pub fn kafka_level(feature: &str) -> Option<i16> {
    KAFKA_FEATURES.iter().find(|(name, _)| *name == feature).map(|(_, levels)| levels.max)
}

/// A response to ApiVersions in this `version`, with nothing but the features: the levels that this program supports, and those that the
/// cluster has finalized.
#[must_use]
pub fn api_versions(image: &MetadataImage, version: i16) -> ApiVersionsResponse {
    let known = Features::known();
    let kafkas = KAFKA_FEATURES.iter().copied();
    let supported =
        known.iter().chain(kafkas).filter(|(_, levels)| levels.min > 0 || version >= LEVEL_ZERO_SINCE);
    let supported = supported.map(|(name, levels)| SupportedFeatureKey {
        name: name.into(),
        min_version: levels.min,
        max_version: levels.max,
        ..SupportedFeatureKey::default()
    });
    let finalized = image.features().chain(KAFKA_FEATURES.iter().map(|&(name, levels)| (name, levels.max)));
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
    fn a_program_reads_all_levels_up_to_its_own() {
        let program = Features::new([("f", Levels { min: 2, max: 3 })]);
        let judged = |name, level| program.check(&finalized(name, level)).map_err(|error| error.to_string());
        assert_eq!(program.check(&MetadataImage::default()), Ok(()), "nothing is finalized yet");
        assert_eq!((judged("f", 1), judged("f", 3)), (Ok(()), Ok(())));
        assert!(judged("f", 4).unwrap_err().ends_with("knows up to 3: it is too old"));
        assert!(judged("g", 1).unwrap_err().ends_with("knows up to 0: it is too old"));
    }

    #[test]
    fn kafkas_features_are_finalized_at_their_highest_level() {
        let told = |version| {
            let response = api_versions(&finalized(OTTLA_FEATURE, OTTLA_FEATURE_LEVEL_MIN), version);
            let supported = response.supported_features.iter().find(|key| key.name == "transaction.version");
            let finalized = response.finalized_features.iter().find(|key| key.name == "transaction.version");
            (
                supported.map(|key| (key.min_version, key.max_version)),
                finalized.map(|key| key.max_version_level),
            )
        };
        assert_eq!(told(4), (Some((0, 2)), Some(2)));
        assert_eq!(told(3), (None, Some(2)), "KAFKA-17011");
    }
}
