//! A partition of `__transaction_state` that Kafka 4.3 wrote, replayed record by record.

use ottla_cluster::machine::{Machine, Replayed};
use ottla_cluster::transactions::{TransactionConfig, TransactionShard, TransactionView};
use ottla_protocol::records::{Batches, DecompressLimit};

/// What the shard shows after each record.
fn history(log: &[u8]) -> Vec<String> {
    let mut shard = TransactionShard::new(TransactionConfig::default(), 0);
    let mut lines = Vec::new();
    for batch in Batches::new(log).verifying() {
        let batch = batch.unwrap();
        let mut records = batch.records(DecompressLimit::default()).unwrap();
        while let Some(record) = records.next_record().unwrap() {
            assert_eq!(shard.replay(record.key.unwrap(), record.value, None), Ok(Replayed::Applied));
            lines.extend(shard.list(None).map(|view| {
                let TransactionView { transactional_id, state, producer, timeout_ms, partitions, .. } = view;
                format!(
                    "{transactional_id} {state:?} {}/{} {timeout_ms} {partitions:?}",
                    producer.id, producer.epoch
                )
            }));
        }
    }
    lines
}

#[test]
fn aborted_and_committed_transactions_are_replayed() {
    let history = history(include_bytes!("../fixtures/transaction-state-18.log"));
    let first = [
        r#"tx-a Empty 3/0 60000 {}"#,
        r#"tx-a Ongoing 3/0 60000 {"transactions": {0}}"#,
        r#"tx-a PrepareAbort 3/0 60000 {"transactions": {0}}"#,
        r#"tx-a CompleteAbort 3/0 60000 {}"#,
    ];
    let last = [
        r#"tx-a Ongoing 3/0 60000 {"__consumer_offsets": {10}}"#,
        r#"tx-a PrepareCommit 3/0 60000 {"__consumer_offsets": {10}}"#,
        r#"tx-a CompleteCommit 3/0 60000 {}"#,
    ];
    assert_eq!(history[..4], first);
    assert_eq!(history[19..], last);
}
