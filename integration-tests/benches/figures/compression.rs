//! What compressed batches cost a broker, which has to decompress them to validate their records.
//!
//! `compression` writes words and random numbers to 12 partitions with librdkafka, in batches of up to 64
//! KiB, with zstd and lz4. It uses the method of [`crate::bulk`].

use std::time::Duration;

use crate::load::{self, RECORD_BYTES, Writer, repeat_at};
use crate::report::{Better, Report};
use crate::turns::{Pair, Side};
use crate::{Options, bulk};

const TOPIC: &str = "compressed";

pub fn figures(options: &Options, report: &mut Report) {
    let (pair, text) = (Pair::single(options, &[]), load::text());
    pair.create_written_topic(TOPIC, 12);
    let _filler = bulk::fill_memory(options);
    for codec in ["zstd", "lz4"] {
        let turn = |side: &Side, length: Duration| {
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
            let [_, cpu_s_per_gb] = bulk::cost(|| {
                let records = values().len() * repeat_at(Duration::ZERO, length, write_text);
                [(records * RECORD_BYTES) as f64, length.as_secs_f64()]
            });
            [cpu_s_per_gb * RECORD_BYTES as f64 / 1e3]
        };
        pair.warm_further(8_000, turn);
        let [cpu] = pair.measure(bulk::TURN_MS, turn);
        report.beside_kafka(&format!("writing with {codec}, CPU, µs/record"), &cpu, Better::Lower);
    }
}
