//! Both brokers under the same promise: a record is acknowledged when it is on disk, or when it is in memory.

use crate::loads::Loads;
use crate::report::{Better, Report};
use crate::turns::{Pair, TopicSettings};
use crate::{Options, load, steady};

/// Each with a name for its topics, and their settings in Ottla and in Kafka.
const PROMISES: [(&str, &str, [TopicSettings; 2]); 2] = [
    ("both in memory", "memory", [&[("ottla.durability", "replicated")], &[]]),
    ("both on disk", "disk", [&[], &[("flush.messages", "1")]]),
];

pub fn figures(options: &Options, report: &mut Report) {
    let (pair, mut java) = (Pair::single(options), Loads::calm_java());
    // Kafka is mostly warm after the first promise.
    for ((promise, name, settings), warm_ms) in PROMISES.into_iter().zip([15_000, 5_000]) {
        let topic = &format!("steady-{name}");
        pair.create_topic_with(topic, steady::PARTITIONS, settings);
        pair.warm(warm_ms, |side, length| steady::turn(&mut java, side, topic, length));
        let [_, p99, _] = pair.measure(3_000, |side, length| steady::turn(&mut java, side, topic, length));
        report.beside_kafka(&format!("{promise}: steady, 1 node: p99, ms"), p99, Better::Lower);

        let topic = &format!("large-{name}");
        pair.create_topic_with(topic, 6, settings);
        pair.warm(warm_ms / 2, |side, length| load::flood(side, topic, length));
        let [rate, _] = pair.measure(2_000, |side, length| side.cost(|| load::flood(side, topic, length)));
        report.beside_kafka(&format!("{promise}: librdkafka, 6 partitions: MB/s"), rate, Better::Higher);
    }
}
