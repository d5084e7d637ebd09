//! Stores an operator's acceptance of a standby's differences. The mirror applies it to its next report.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::LocalBoxFuture;
use ottla_client_sdk::Client;
use ottla_protocol::copies::{LOSS_ID, LOSS_SUBJECT, Problem, ProblemKind};

use super::standing;
use crate::cluster::target::{Described, Target};
use crate::decisions::note_of_loss;
use crate::error::Error;

/// Selects every reported difference, but not a data loss.
const ALL: &str = "all";
/// Withdraws the earlier acceptances.
pub const ACCEPT_NONE: &str = "none";

/// Accepts the problems with these ids, and returns them. An unknown id changes nothing.
///
/// # Errors
/// See [`Error`].
pub fn accept<'a>(
    standby: &'a Client,
    ids: &'a [String],
    is_dry_run: bool,
) -> LocalBoxFuture<'a, Result<Vec<Problem>, Error>> {
    Box::pin(async move {
        let target = Target::new(standby);
        let copies = target.describe(|_| true).await?;
        target.check_writable().await?;
        let is_given = |id: &str| ids.iter().any(|given| given == id);
        let (mut chosen, mut changes) = (BTreeMap::new(), Vec::new());
        for source in copies.iter().filter_map(Described::source).collect::<BTreeSet<_>>() {
            let mut decisions = standing::decisions(&target, source).await?;
            if is_given(ACCEPT_NONE) {
                decisions.accepted.clear();
            }
            if is_given(LOSS_ID) && decisions.has_unconfirmed_loss() {
                decisions.confirmed.clone_from(&decisions.lost);
                let loss = Problem::of_cluster(LOSS_SUBJECT, ProblemKind::Lost, &note_of_loss().problem, 0);
                chosen.insert(LOSS_ID.to_owned(), loss);
            }
            let of_source = copies.iter().filter(|it| it.source() == Some(source));
            for problem in of_source.flat_map(|it| &it.copy.problems).map(Problem::from) {
                if let Some(id) = problem.id().filter(|id| id != LOSS_ID && (is_given(ALL) || is_given(id))) {
                    decisions.accepted.insert(id.clone());
                    chosen.insert(id, problem);
                }
            }
            changes.push((source, decisions));
        }
        if changes.is_empty() {
            let text = "this cluster has no copied topics: check that the address is the standby's";
            return Err(Error::NotFound(text.to_owned()));
        }
        let is_known = |id: &str| id == ALL || id == ACCEPT_NONE || chosen.contains_key(id);
        if let Some(id) = ids.iter().find(|id| !is_known(id)) {
            return Err(Error::NotFound(format!(
                "no problem has the id {id}, so nothing was changed: `ottla health` shows the ids"
            )));
        }
        for (source, decisions) in changes.iter().filter(|_| !is_dry_run) {
            standing::keep_decisions(&target, source, decisions).await?;
        }
        Ok(chosen.into_values().collect())
    })
}
