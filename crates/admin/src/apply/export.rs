//! The wanted state that describes a snapshot.

use super::snapshot::{Snapshot, THROTTLE_KEYS};
use super::topics::{is_of_brokers, is_of_streams};
use super::wanted::{
    Origin, Password, Wanted, WantedAcl, WantedQuota, WantedSchema, WantedTopic, WantedUser,
};

/// The version of a reference that names none, as in the registry's API.
const LATEST: i32 = -1;

/// Its plan for the same snapshot is empty. It has no passwords, and leaves out the topics that brokers and Streams applications manage.
/// Also returns what it lacks to recreate the rest on an empty cluster.
pub fn export(snapshot: &Snapshot) -> (Wanted, Vec<String>) {
    let (mut wanted, mut lacks, origin) = (Wanted::default(), Vec::new(), Origin::default);
    for (name, state) in
        snapshot.topics.iter().filter(|(name, state)| !is_of_brokers(name, state) && !is_of_streams(name))
    {
        // An entry without the topic's settings would reset them.
        let Some(own) = &state.settings else { continue };
        let own = own.iter().filter(|(key, _)| !THROTTLE_KEYS.contains(&key.as_str()));
        let (fewest, most) = state.replicas;
        if fewest != most {
            lacks.push(format!(
                "topic {name} has no `replicas`, since its partitions have {fewest} to {most} replicas, or are being moved between those"
            ));
        }
        let topic = WantedTopic {
            partitions: Some(state.partitions),
            replicas: i16::try_from(most).ok().filter(|_| fewest == most && most > 0),
            settings: own.map(|(key, value)| (key.clone(), (value.clone(), 0))).collect(),
            origin: origin(),
        };
        wanted.topics.insert(name.clone(), topic);
    }
    for name in snapshot.users.iter().flat_map(|users| users.keys()) {
        wanted.users.insert(name.clone(), WantedUser { password: Some(Password::Omitted), origin: origin() });
    }
    for acl in snapshot.acls.iter().flatten() {
        wanted.acls.insert(acl.clone(), WantedAcl { is_absent: false, origin: origin() });
    }
    for (place, value) in snapshot.quotas.iter().flatten() {
        wanted.quotas.insert(place.clone(), WantedQuota { value: Some(*value), origin: origin() });
    }
    for (subject, state) in snapshot.subjects.iter().flatten() {
        let Some((_, mut source)) = state.latest.clone() else { continue };
        for reference in &mut source.references {
            let other = snapshot
                .subjects
                .as_ref()
                .and_then(|subjects| subjects.get(&reference.subject)?.latest.as_ref());
            // On another cluster, the same schema may get another number.
            if other.is_some_and(|(latest, _)| *latest == reference.version) {
                reference.version = LATEST;
            } else {
                lacks.push(format!(
                    "subject {subject} refers to version {} of {}, but only the latest version of a subject is exported",
                    reference.version, reference.subject
                ));
            }
        }
        let compatibility = state.compatibility.clone().filter(|it| !it.is_inherited).map(|it| it.level);
        wanted.schemas.insert(
            subject.clone(),
            WantedSchema { source, normalize: false, compatibility, origin: origin() },
        );
    }
    (wanted, lacks)
}
