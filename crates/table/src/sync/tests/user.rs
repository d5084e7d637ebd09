//! A user who follows the remedy of each pause. A pause that nothing in the world justifies is a violation.

use super::world::Contents;
use crate::catalog::TableError;
use crate::commit::Recovery;

#[derive(Clone, Default)]
pub struct User {
    /// The values of `--accept`.
    pub accepted: Vec<String>,
    /// Whether the user has stated that the table was not rolled back, which must then remain true.
    pub denies_rollback: bool,
    pub wants_new_table: bool,
}

pub enum Response {
    Wait,
    Restart(Option<Recovery>),
}

impl Contents {
    pub fn respond(&mut self, error: &TableError) -> Response {
        let TableError::Paused { problem, remedy } = error else { return Response::Wait };
        println!("paused: {error}");
        let require = |is_justified: bool| assert!(is_justified, "violation: {error}");
        let (was_rolled_back, has_deletions) =
            (self.oracle().was_rolled_back, !self.oracle().deletions.is_empty());
        let has_breaks = self.topic.breaks > 0;
        if remedy.starts_with("wait until") {
            require(has_breaks);
            return Response::Wait;
        } else if let Some((_, rest)) = remedy.split_once("with --accept ") {
            require(if problem.contains("were deleted before they") {
                self.topic.has_retention
            } else if problem.contains("the topic is compacted") {
                self.topic.has_compaction
            } else {
                has_breaks
            });
            self.user.accepted.push(rest.split(';').next().unwrap().to_owned());
        } else if remedy.contains("--recover-position rows") {
            require(was_rolled_back || has_deletions);
            return Response::Restart(Some(Recovery::Rows));
        } else if remedy.contains("--recover-position property") {
            require(if self.is_upsert { was_rolled_back || has_deletions } else { has_breaks });
            if !was_rolled_back {
                self.user.denies_rollback = true;
                return Response::Restart(Some(Recovery::Property));
            }
            self.user.wants_new_table = true;
        } else {
            let may_lack_tombstone =
                problem.contains("may have been a tombstone") && self.topic.has_compaction;
            require(
                self.is_upsert
                    && (may_lack_tombstone || has_breaks && remedy.contains("that the topic lacks")),
            );
            self.user.wants_new_table = true;
        }
        Response::Restart(None)
    }
}
