//! A broker's checks of the bucket's owner mark.

use ottla_drivers::tiering::Verdict;
use ottla_drivers::tiering::ownership::{Ownership, PERIOD_MS_MIN};

use super::Process;
use super::tiering::Finished;
use crate::env::Env;
use crate::quorum::CLUSTER;

#[derive(Default)]
pub(crate) struct OwnerChecks {
    pub verdict: Verdict,
    /// An operator has asked this broker to claim the bucket.
    pub wants_claim: bool,
    /// `None` before the first check, and while one runs.
    ownership: Option<Box<Ownership>>,
    next_us: u64,
}

impl Process {
    pub(super) fn check_owner(&mut self, env: &mut Env) {
        if !self.is_active || env.now_us < self.checks.next_us || self.image.tiered_topics().next().is_none()
        {
            return;
        }
        let first = || {
            Ownership::new(CLUSTER, self.id, env.random.next().cast_signed(), PERIOD_MS_MIN, &self.image)
                .into()
        };
        let (mut ownership, claims) = (
            self.checks.ownership.take().unwrap_or_else(first),
            std::mem::take(&mut self.checks.wants_claim),
        );
        self.checks.next_us = u64::MAX;
        self.spawn(env, |port| async move {
            if claims {
                ownership.claim(&*port).await.expect("claims are made when all is healed");
            } else {
                ownership.check(&*port).await;
            }
            Finished::Check(ownership)
        });
    }

    pub(super) fn end_owner_check(&mut self, env: &mut Env, ownership: Box<Ownership>) {
        env.trace.tell(|| format!("broker {} finds {:?}", self.id, self.checks.verdict));
        self.checks.next_us = env.now_us + 1000 * ownership.pause_ms().unsigned_abs();
        self.checks.ownership = Some(ownership);
    }
}
