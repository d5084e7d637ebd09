//! The turns of franz-go, which `cost.go` takes and times.

use ottla_integration_tests::clients;
use ottla_integration_tests::program::Program;
use serde_json::json;

use super::work::{BATCH_BYTES, BUFFER_BYTES, Cost, FETCH_BYTES, LINGER, Work};
use crate::load::PATIENCE;

pub fn produce(work: Work<'_>) -> Cost {
    run("produce", work)
}

pub fn consume(work: Work<'_>) -> Cost {
    run("consume", work)
}

fn run(load: &str, work: Work<'_>) -> Cost {
    let input = json!({
        "Bootstrap": work.bootstrap,
        "Topic": work.topic,
        "Codec": work.codec,
        "Records": work.records,
        "ValueBytes": work.value_bytes,
        "Text": String::from_utf8_lossy(work.text),
        "Linger": LINGER.as_nanos() as u64,
        "BatchBytes": BATCH_BYTES,
        "BufferBytes": BUFFER_BYTES,
        "FetchBytes": FETCH_BYTES,
    });
    let mut program = Program::start(clients::franz("cost").arg(load));
    program.write_line(&input.to_string());
    let line = program.lines.recv_timeout(PATIENCE).expect("franz-go ends its turn");
    let (seconds, cpu_seconds) = serde_json::from_str(&line).expect("two numbers");
    Cost { seconds, cpu_seconds }
}
