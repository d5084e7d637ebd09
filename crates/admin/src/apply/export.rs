//! The wanted state that describes a snapshot.

use super::snapshot::{Snapshot, THROTTLE_KEYS};
use super::topics::{is_of_brokers, is_of_streams};
use super::wanted::{
    Origin, Password, Wanted, WantedAcl, WantedQuota, WantedSchema, WantedTopic, WantedUser,
};

/// Its plan for the same snapshot is empty. It has no passwords, and leaves out the topics that brokers and Streams applications manage.
pub fn export(snapshot: &Snapshot) -> Wanted {
    let (mut wanted, origin) = (Wanted::default(), Origin::default);
    for (name, state) in
        snapshot.topics.iter().filter(|(name, state)| !is_of_brokers(name, state) && !is_of_streams(name))
    {
        // An entry without the topic's settings would reset them.
        let Some(own) = &state.settings else { continue };
        let own = own.iter().filter(|(key, _)| !THROTTLE_KEYS.contains(&key.as_str()));
        let (fewest, most) = state.replicas;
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
        let Some((_, source)) = state.latest.clone() else { continue };
        let compatibility = state.compatibility.clone().filter(|it| !it.is_inherited).map(|it| it.level);
        wanted.schemas.insert(
            subject.clone(),
            WantedSchema { source, normalize: false, compatibility, origin: origin() },
        );
    }
    wanted
}
