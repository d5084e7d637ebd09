//! What producers did in transactions, and what the committed logs say became of that. The invariants on it are in
//! `atomicity`, `isolation` and `stable`.

use std::collections::BTreeMap;

use ottla_cluster::transactions::{Producer, TransactionVersion};
use ottla_protocol::ids::{Offset, ProducerId};
use ottla_protocol::records::{Batch, DecompressLimit};
use ottla_storage::producers::EndMarker;

use super::{BatchSummary, History};
use crate::env::Env;
use crate::message::Tp;

/// Transactions are numbered as they begin. Each writes its number in its records, and commits it as its offset.
pub(crate) type TransactionNumber = i64;

#[derive(Debug)]
pub(super) struct Transaction {
    /// The position of its transactional id.
    pub id: usize,
    pub producer: Producer,
    pub version: TransactionVersion,
    /// The partitions that it is to write to, and in which no marker has ended it yet.
    pub unended: Vec<Tp>,
    /// When its first write was sent.
    pub writes_from_us: Option<u64>,
    /// Whether its producer has asked to commit it, when all its writes were acknowledged and before it was fenced.
    pub may_commit: bool,
    /// Whether it was committed, according to the first who told, and who that was.
    pub outcome: Option<(bool, &'static str)>,
    /// The older protocol has let the end of an earlier transaction reach it.
    pub may_be_torn: bool,
    /// The older protocol has let its offset be written again, in a later transaction.
    pub has_stray_offset: bool,
}

/// The transactional batches in the committed log of a partition.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// Those that no marker has ended, by producer. Stray ones have no number.
    open: BTreeMap<ProducerId, Vec<(Offset, Option<TransactionNumber>)>>,
    /// Whether each of the others was committed, by base offset.
    pub is_committed: BTreeMap<Offset, bool>,
    /// The base offsets of batches whose marker may have gone to an overruled leader.
    pub doubtful: Vec<Offset>,
}

impl Ledger {
    /// Forgets what an unclean election has made unknown: the open transactions, and the batches from `kept` on.
    pub(super) fn cut_to(&mut self, kept: Offset) {
        self.open.clear();
        self.doubtful.retain(|base| *base < kept);
        self.is_committed.retain(|base, _| *base < kept);
    }
}

/// The meaning of a transactional batch.
pub(super) struct Entry {
    batch: BatchSummary,
    kind: EntryKind,
}

enum EntryKind {
    Write(TransactionNumber),
    Marker { is_commit: bool },
}

impl Entry {
    pub(super) fn of(batch: &Batch<'_>) -> Option<Self> {
        let header = Some(batch.header()).filter(|header| header.attributes.is_transactional())?;
        let mut records = batch.records(DecompressLimit::default()).ok()?;
        let record = records.next_record().ok()??;
        let kind = if header.attributes.is_control() {
            EntryKind::Marker { is_commit: !EndMarker::parse(record.key?, record.value?)?.is_abort }
        } else {
            EntryKind::Write(i64::from_be_bytes(*record.value?.get(2..)?.first_chunk()?))
        };
        Some(Self { batch: header.into(), kind })
    }
}

impl History {
    pub(crate) fn begin_transaction(
        &mut self,
        id: usize,
        producer: Producer,
        version: TransactionVersion,
        partitions: Vec<Tp>,
    ) -> TransactionNumber {
        let number = self.transactions.last_key_value().map_or(0, |(last, _)| last + 1);
        let transaction = Transaction {
            id,
            producer,
            version,
            unended: partitions,
            writes_from_us: None,
            may_commit: false,
            outcome: None,
            may_be_torn: false,
            has_stray_offset: false,
        };
        self.transactions.insert(number, transaction);
        number
    }

    pub(super) fn transaction(&mut self, number: TransactionNumber) -> &mut Transaction {
        self.transactions.get_mut(&number).expect("only what producers wrote is read")
    }

    pub(crate) fn begin_writing(&mut self, env: &Env, number: TransactionNumber) {
        self.transaction(number).writes_from_us.get_or_insert(env.now_us);
    }

    pub(crate) fn allow_commit(&mut self, number: TransactionNumber) {
        self.transaction(number).may_commit = true;
    }

    /// Called with batches that are committed for the first time.
    pub(super) fn follow_transactions(&mut self, env: &mut Env, tp: Tp, entries: Vec<Entry>) {
        for Entry { batch, kind } in entries {
            let BatchSummary { base, producer, .. } = batch;
            match kind {
                EntryKind::Write(number) => {
                    if self.may_have_lost_part_of(tp, number) {
                        self.ledgers.get_or_default(tp).doubtful.push(base);
                    }
                    let number = Some(number).filter(|number| self.check_belongs(env, tp, *number, &batch));
                    self.ledgers.get_or_default(tp).open.entry(producer).or_default().push((base, number));
                }
                EntryKind::Marker { is_commit } => {
                    let ledger = self.ledgers.get_or_default(tp);
                    let ended = ledger.open.remove(&producer).unwrap_or_default();
                    ledger.is_committed.extend(ended.iter().map(|(base, _)| (*base, is_commit)));
                    for number in ended.into_iter().filter_map(|(_, number)| number) {
                        env.trace.tell(|| format!("{base} of {tp:?} ends transaction {number}: {is_commit}"));
                        self.transaction(number).unended.retain(|unended| *unended != tp);
                        self.check_outcome(env, number, is_commit, "a marker");
                    }
                }
            }
        }
    }
}
