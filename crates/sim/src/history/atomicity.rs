//! Invariant: a transaction has one outcome, in all its partitions, for its offset, and for its producer. It is only
//! committed if the producer asked for that before it was fenced, and then nothing of it is missing.
//!
//! With the older protocol all transactions of a producer have the same epoch, so that no broker can tell to which one a
//! late or repeated request belongs (KAFKA-17754). Such an EndTxn or marker ends the transaction that is open when it
//! arrives, and such a TxnOffsetCommit joins it. Only the transactions to which that has happened are excused. A Produce
//! needs no excuse: sequences show a repeated one, and a producer that gives one up asks for a new epoch.

use ottla_cluster::transactions::{Producer, TransactionVersion};

use super::{BatchSummary, History, TransactionNumber};
use crate::env::Env;
use crate::message::Tp;

impl History {
    /// Called when a producer's EndTxn is acknowledged.
    pub(crate) fn acknowledge_end(&mut self, env: &mut Env, number: TransactionNumber, is_commit: bool) {
        self.check_outcome(env, number, is_commit, "the answer to its producer");
    }

    /// Called whenever a `witness` tells the outcome of a transaction.
    pub(super) fn check_outcome(
        &mut self,
        env: &mut Env,
        number: TransactionNumber,
        is_commit: bool,
        witness: &'static str,
    ) {
        env.trace.mix(&[number.cast_unsigned(), u64::from(is_commit)]);
        let transaction = self.transaction(number);
        let (was_commit, first) = *transaction.outcome.get_or_insert((is_commit, witness));
        let word = |is_commit| if is_commit { "committed" } else { "aborted" };
        let wrong = if transaction.may_be_torn {
            return;
        } else if is_commit != was_commit {
            format!("is {} by {first}, and {} by {witness}", word(was_commit), word(is_commit))
        } else if is_commit && !transaction.may_commit {
            format!("is committed by {witness}, but its producer did not ask for that or was fenced")
        } else {
            return;
        };
        self.violate(env, format!("atomicity: transaction {number} {wrong}"));
    }

    /// Called when a write of a transaction is in the committed log. False if that has, or may have, ended there before.
    pub(super) fn check_belongs(
        &mut self,
        env: &mut Env,
        tp: Tp,
        number: TransactionNumber,
        batch: &BatchSummary,
    ) -> bool {
        if self.may_have_lost_part_of(tp, number) {
            return false;
        }
        let is_offset = self.is_internal(tp);
        let transaction = self.transaction(number);
        if transaction.unended.contains(&tp) {
            return true;
        }
        if is_offset && transaction.version == TransactionVersion::V1 {
            env.trace.count("stray offsets");
            transaction.has_stray_offset = true;
        } else if !transaction.may_be_torn && !self.may_have_forgotten(tp, batch.epoch, batch.producer) {
            self.violate(env, format!("atomicity: transaction {number} writes to {} after its end", tp.1));
        }
        false
    }

    /// Called when an EndTxn or a marker of the older protocol arrives that was sent at this time.
    pub(crate) fn ends_arbitrarily(&mut self, env: &Env, producer: Producer, sent_us: u64) {
        let later = self.transactions.iter_mut().filter(|(_, transaction)| {
            transaction.producer == producer
                && transaction.version == TransactionVersion::V1
                && transaction.writes_from_us.is_some_and(|from_us| from_us > sent_us)
                && !transaction.unended.is_empty()
        });
        for (number, transaction) in later {
            env.trace.tell(|| format!("the end of an earlier transaction reaches transaction {number}"));
            transaction.may_be_torn = true;
        }
    }

    /// Called when the producer of a transactional id reads its stable offset, which has to be that of its last
    /// committed transaction.
    pub(crate) fn check_stable_offset(&mut self, env: &mut Env, id: usize, found: TransactionNumber) {
        env.trace.count("stable offsets");
        if found >= 0 {
            if self.transaction(found).has_stray_offset {
                return;
            }
            self.check_outcome(env, found, true, "its group");
        }
        let mut later = self.transactions.range(found + 1..).filter(|(_, later)| later.id == id);
        let missed = later.find(|(_, later)| matches!(later.outcome, Some((true, _))) && !later.may_be_torn);
        if let Some((number, _)) = missed {
            let what = format!("atomicity: transaction {number} is committed, but the offset is {found}");
            self.violate(env, what);
        }
    }

    /// Checks, when all transactions have had time to end, that the committed ones are whole. Counts the outcomes.
    pub(crate) fn check_whole(&mut self, env: &mut Env) {
        for (number, transaction) in std::mem::take(&mut self.transactions) {
            let is_commit = matches!(transaction.outcome, Some((true, _)));
            env.trace.count(match (transaction.version, is_commit) {
                _ if transaction.may_be_torn => "transactions that V1 may have torn",
                (TransactionVersion::V1, true) => "transactions committed with V1",
                (TransactionVersion::V2, true) => "transactions committed with V2",
                (TransactionVersion::V1, false) => "transactions aborted with V1",
                (TransactionVersion::V2, false) => "transactions aborted with V2",
            });
            let missing = transaction.unended.iter().find(|tp| !self.may_have_lost_part_of(**tp, number));
            if let Some(tp) = missing.filter(|_| is_commit && !transaction.may_be_torn) {
                self.violate(env, format!("atomicity: transaction {number} is committed, but not in {tp:?}"));
            }
        }
    }
}
