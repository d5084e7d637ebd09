//! What compressed batches cost a broker, which has to decompress them to validate their records.
//!
//! `compression` writes words and random numbers to 12 partitions with librdkafka, in batches of up to 64
//! KiB, with gzip, zstd and lz4.

use std::time::Duration;

use crate::Options;
use crate::load::{self, RECORD_BYTES, Writer, repeat_at};
use crate::report::{Better, Report};
use crate::turns::{Pair, Role, Side};

const TOPIC: &str = "compressed";

pub fn figures(options: &Options, report: &mut Report) {
    let (pair, text) = (Pair::single(options, &[Role::Baseline]), load::text());
    pair.create_written_topic(TOPIC, 12);
    for codec in ["gzip", "zstd", "lz4"] {
        let turn = |side: &Side, length| {
            let settings = [("compression.type", codec), ("batch.size", "65536")];
            let writer = Writer::connect(&side.address.to_string(), TOPIC, &settings);
            // The first record waits for the connection and the producer id.
            writer.send(None, &text[..RECORD_BYTES]);
            writer.flush();
            let values = || text.chunks(RECORD_BYTES);
            let write_text = |_| {
                values().for_each(|value| writer.send(None, value));
                writer.flush();
            };
            [side.cpu_us_each(|| values().len() * repeat_at(Duration::ZERO, length, write_text))]
        };
        pair.warm_further(8_000, turn);
        let [cpu] = pair.measure(700, turn);
        report.beside_kafka(&format!("writing with {codec}, broker CPU, µs/record"), &cpu, Better::Lower);
    }
}
