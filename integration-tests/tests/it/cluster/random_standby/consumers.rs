//! A consumer group that keeps reading the topic `steady`, and moves to each new primary.

use std::process::Child;
use std::sync::mpsc::Receiver;

use ottla_integration_tests::cli::{capture_errors, command, end_of, interrupt, lines_of};

use super::*;

#[derive(Default)]
pub(super) struct Consumers {
    running: Option<(Child, Receiver<String>)>,
    /// The values that the group has read on either cluster.
    read: BTreeSet<String>,
}

impl Consumers {
    pub(super) fn start(&mut self, primary: &Cluster) {
        self.stop();
        let mut consume = command(primary, &words("consume steady --group readers"));
        let mut child = consume.spawn().expect("ottla starts");
        capture_errors(&mut child);
        let lines = lines_of(child.stdout.take());
        self.running = Some((child, lines));
    }

    pub(super) fn stop(&mut self) {
        if let Some((mut child, lines)) = self.running.take() {
            interrupt(child.id());
            end_of(&mut child);
            self.read.extend(lines);
        }
    }
}

impl Drop for Consumers {
    fn drop(&mut self) {
        if let Some((child, _)) = &mut self.running {
            child.kill().and_then(|()| child.wait()).expect("a child of this process");
        }
    }
}

impl World {
    /// The group skips no record of the primary.
    pub(super) fn check_consumers(&mut self) {
        let values = said(&self.address(PRIMARY), &["consume", "steady"]);
        let Consumers { running, read } = &mut self.consumers;
        let (_, lines) = running.as_ref().expect("it was started");
        wait_until(TIMEOUT, "the group to read every record", || {
            read.extend(lines.try_iter());
            values.lines().all(|value| read.contains(value)).then_some(())
        });
    }

    pub(super) fn await_equal_offsets(&self) {
        let committed = |side| -> Option<Vec<i64>> {
            let output = run(&self.address(side), &words("group describe readers --output json")).stdout;
            let all = serde_json::Deserializer::from_slice(&output).into_iter::<Value>().flatten();
            let offsets: Vec<i64> = all.filter_map(|row| row["committed"].as_i64()).collect();
            (offsets.len() == 2).then_some(offsets)
        };
        wait_until(TIMEOUT, "equal offsets", || (committed(PRIMARY)? == committed(STANDBY)?).then_some(()));
    }
}
