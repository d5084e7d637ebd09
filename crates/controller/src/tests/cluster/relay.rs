//! Which topics can be relayed, and the leader epochs that tell clients of new entries.

use ottla_cluster::features::{RELAY_FEATURE, RELAY_LEVEL};
use ottla_cluster::zones::{ClientZone, RelayRoute, entry};

use super::*;

impl Cluster {
    /// A cluster with the topic `a` on all brokers, each with a rack and with or without a bucket.
    fn in_zones(brokers: &[(Option<&str>, bool)]) -> Self {
        let mut cluster = Self::new(0, &[]);
        for (id, (rack, has_bucket)) in (1..).zip(brokers) {
            let mut request =
                BrokerRegistrationRequest { rack: rack.map(Into::into), ..registration(id, -1) };
            request
                .features
                .extend(has_bucket.then(|| Feature { name: RELAY_FEATURE.into(), ..Feature::default() }));
            cluster.admit_as(&request);
            cluster.beat(id);
        }
        cluster.set_level(RELAY_LEVEL);
        let replicas: Vec<i32> = (1..).take(brokers.len()).collect();
        cluster.script.create(vec![assigned("a", &[(0, &replicas)])], false);
        cluster.script.text.clear();
        cluster
    }

    fn set_relay(&mut self, value: &str) {
        self.script.alter(2, "a", &[("ottla.relay.enable", 0, Some(value))]);
    }

    /// The leader epoch of `a`, and the entries of the zones `x`, `y` and `z`.
    fn entries(&self) -> (i32, [i32; 3]) {
        let image = self.script.image();
        let partition = &image.topic_by_name("a").unwrap().partitions[0];
        let entries =
            ["x", "y", "z"].map(|zone| entry(image, 0, partition, &ClientZone::Rack(zone.into())).0);
        (partition.leader_epoch.0, entries)
    }
}

#[test]
fn a_topic_is_refused_with_the_reason_unless_every_broker_can_relay() {
    for (second, level, reason) in [
        ((None, true), RELAY_LEVEL, "broker 2 has no zone"),
        ((Some("y"), false), RELAY_LEVEL, "broker 2 has no bucket"),
        ((Some("y"), true), RELAY_LEVEL - 1, "that requires ottla.version 14"),
    ] {
        let mut cluster = Cluster::in_zones(&[(Some("x"), true), second]);
        cluster.set_level(level);
        cluster.set_relay("true");
        cluster
            .script
            .create(vec![with(assigned("b", &[(0, &[1])]), "ottla.relay.enable", Some("true"))], false);
        let text = std::mem::take(&mut cluster.script.text);
        assert_eq!(text.matches(&format!("cannot be relayed: {reason}")).count(), 2, "{text}");
    }
}

#[test]
fn every_change_of_an_entry_raises_the_leader_epoch() {
    let mut cluster = Cluster::in_zones(&["x", "y", "z", "z"].map(|rack| (Some(rack), true)));
    cluster.isr("a", &[1, 2, 3]);
    assert_eq!(cluster.entries().0, 0, "an ordinary topic");
    cluster.set_relay("true");
    cluster.set_relay("TRUE");
    assert_eq!(cluster.entries(), (1, [1, 2, 3]));
    cluster.isr("a", &[1, 2]);
    assert_eq!(cluster.entries(), (2, [1, 2, 1]));
    cluster.isr("a", &[1, 2, 4]);
    assert_eq!(cluster.entries(), (3, [1, 2, 4]));
    cluster.kill(2);
    assert_eq!(cluster.entries(), (4, [1, 1, 4]));
    cluster.script.alter(4, "", &[("ottla.rack.networks", 0, Some("x=10.0.0.0/8"))]);
    assert_eq!(cluster.entries().0, 5);
    cluster.set_relay("false");
    cluster.script.alter(4, "", &[("ottla.rack.networks", 0, Some("y=10.0.0.0/8"))]);
    assert_eq!(cluster.entries().0, 6);
}

#[test]
fn only_the_leader_and_in_sync_replicas_in_other_zones_download_an_object() {
    let mut cluster = Cluster::in_zones(&["x", "x", "y", "z", "z"].map(|rack| (Some(rack), true)));
    cluster.isr("a", &[1, 2, 3, 4]);
    let image = cluster.script.image();
    let partition = &image.topic_by_name("a").unwrap().partitions[0];
    let receivers =
        |id| RelayRoute::of(image, BrokerId(id), partition).map(|route| format!("{:?}", route.receivers));
    let expected = |ids: &[i32]| Some(format!("{:?}", Vec::from_iter(ids.iter().copied().map(BrokerId))));
    assert_eq!([1, 3, 5].map(receivers), [expected(&[3, 4]), expected(&[1, 4]), None]);
}
