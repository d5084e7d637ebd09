//! The transaction coordinator of a broker: the state machine of `ottla_cluster::transactions` on the shard of its topic.

use bytes::Bytes;
use ottla_cluster::machine::Machine;
use ottla_cluster::transactions::{
    Event, Reply, Request, TransactionConfig, TransactionShard, TransactionVersion,
};
use ottla_protocol::generated::records::{TransactionLogKey, TransactionLogValue};
use ottla_protocol::ids::{LeaderEpoch, ProducerId};
use ottla_protocol::wire::{Message, Writer};

use super::shard::{Asker, Comparison, Hosted};
use super::{Process, WALL_MS};
use crate::client::TRANSACTIONAL_IDS;
use crate::env::Env;
use crate::history::History;
use crate::message::ClientAnswer;

/// Producer ids of transactions begin here, above those of the idempotent producers.
const PRODUCER_IDS_FROM: i64 = 1000;
/// One transactional id has been in use for so long that its epochs run out during a run.
const WORN_EPOCH: i16 = i16::MAX - 16;

impl Hosted for TransactionShard {
    const LOADS: &'static str = "transaction loads";
    const COMPARE: Option<Comparison<Self>> = Some(History::compare_coordinators);

    fn knowing_time(self, is_known: bool) -> Self {
        self.with_known_time(is_known)
    }

    fn initial(epoch: LeaderEpoch) -> Self {
        let key = TransactionLogKey { transactional_id: TRANSACTIONAL_IDS[0].into() };
        let value = TransactionLogValue {
            producer_id: PRODUCER_IDS_FROM,
            producer_epoch: WORN_EPOCH,
            transaction_timeout_ms: 1000,
            transaction_last_update_timestamp_ms: WALL_MS,
            ..TransactionLogValue::default()
        };
        let mut machine = Self::new(TransactionConfig::default(), epoch.0);
        let replayed = machine.replay(&versioned(&key, 0), Some(&versioned(&value, 1)), None);
        assert!(replayed.is_ok(), "a record in Kafka's format is read");
        machine
    }

    fn answer(_: &mut Env, reply: Reply) -> ClientAnswer {
        ClientAnswer::Transaction(reply)
    }
}

fn versioned(message: &impl Message, version: i16) -> Bytes {
    let mut writer = Writer::new();
    writer.i16(version);
    message.write(&mut writer, version);
    writer.finish_bytes().expect("it is small")
}

impl Process {
    pub(super) fn handle_transaction_request(
        &mut self,
        env: &mut Env,
        history: &mut History,
        asker: Asker,
        mut request: Request,
        sent_us: u64,
    ) {
        if let Request::Init { spare_id: Some(id), .. } | Request::End { spare_id: Some(id), .. } =
            &mut request
        {
            // Also a request that is repeated gets an id that was never used.
            *id = ProducerId(PRODUCER_IDS_FROM + env.correlation().cast_signed());
        }
        if let Request::End { producer, version: TransactionVersion::V1, .. } = request {
            history.ends_arbitrarily(env, producer, sent_us);
        }
        let (host, shards) = self.shards(env);
        shards.transactions.ask(env, host, Some(asker), request, None);
    }

    pub(super) fn settle_shards(&mut self, env: &mut Env, history: &mut History) {
        self.report_markers(env);
        let (host, shards) = self.shards(env);
        shards.groups.settle(env, host, history);
        shards.share_states.settle(env, host, history);
        for event in shards.transactions.settle(env, host, history) {
            match event {
                Event::WriteMarkers(attempt) => self.send_markers(env, attempt),
                Event::TimedOut { .. } => env.trace.count("transactions timed out"),
                Event::Ended { .. }
                | Event::MarkersOverdue { .. }
                | Event::NoRoom { .. }
                | Event::ExpiredEarly { .. } => {}
            }
        }
    }
}
