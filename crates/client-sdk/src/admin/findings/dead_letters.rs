//! The rule about dead letters of a share group that brokers cannot write.

use ottla_protocol::generated::explain_clients::BlockedDeadLetters;

use super::evidence::Evidence;
use super::wording::{command, counted, span};
use super::{Cause, Finding};

pub(super) fn find(evidence: &Evidence) -> Option<Finding> {
    let blocked = &evidence.blocked_dead_letters;
    let topic = &blocked.first()?.dead_letter_topic;
    let text = format!(
        "The dead letters of {} cannot be written to topic {topic}. The group cannot finish these records, and stops receiving new ones from their partitions when it is `share.partition.max.record.locks` offsets ahead of them.",
        counted(blocked.iter().map(|it| it.count).sum::<i64>(), "record")
    );
    let line = |it: &BlockedDeadLetters| {
        let (waiting, age) = (counted(it.count, "record"), span(it.age_ms));
        let place = format!("{}-{}", it.topic, it.partition_index);
        format!("{waiting} from offset {} of {place}, for {age}: {}", it.first_offset, it.reason)
    };
    let choose = command("config set group", &evidence.id, "");
    let remedy = format!(
        "Correct the cause, or choose another topic with the setting `errors.deadletterqueue.topic.name` of {choose}. The brokers retry every few seconds."
    );
    Some(Finding::new(Cause::DeadLettersBlocked, text, blocked.iter().map(line).collect(), remedy))
}
