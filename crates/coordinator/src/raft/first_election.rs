//! Lets the voter with the longest log win the first election after a restart, if it can be reached.
//!
//! After a power failure, a voter cannot tell a damaged end of its log from an incomplete write, and may have lost what
//! [`acknowledged`](super::acknowledged) had stored. Its vote would be enough to elect a lagging voter, although the third one is running and
//! has the lost entries. So a candidate that has not heard a leader since its start waits for all responses to its pre-vote, and gives
//! up that attempt if one of them shows a longer log.
//!
//! If the third voter cannot be reached, no rule can help. The other two then have exactly the disks that they would have if it had failed
//! before the lost entries were written, and in that case they must elect a leader.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::watch;

use super::{EntryId, VoterId};
use crate::limits::FIRST_ELECTION_DEFERRALS_MAX;

/// The pre-votes of a candidate that has not heard a leader since its start.
#[derive(Debug, Default)]
pub(super) struct FirstElection(watch::Sender<Responses>);

#[derive(Debug, Default)]
struct Responses {
    /// The voters whose response to the last request is outstanding.
    awaited: BTreeSet<VoterId>,
    /// The voters whose last response has shown a longer log than the candidate's.
    ahead: BTreeSet<VoterId>,
    /// How many granted pre-votes were ignored.
    deferrals: u32,
}

impl FirstElection {
    /// A request is sent to this voter.
    pub(super) fn note_request(&self, voter: VoterId) {
        self.0.send_modify(|responses| _ = responses.awaited.insert(voter));
    }

    /// The request has ended. `theirs` is the last entry of the voter, if it has responded and has one.
    pub(super) fn note_response(&self, voter: VoterId, theirs: Option<EntryId>, own: Option<EntryId>) {
        self.0.send_modify(|responses| {
            responses.awaited.remove(&voter);
            if theirs > own {
                responses.ahead.insert(voter);
            } else {
                responses.ahead.remove(&voter);
            }
        });
    }

    /// Waits for the other responses, and returns whether a granted pre-vote has to be ignored.
    pub(super) async fn defers(&self, wait_max: Duration) -> bool {
        let mut responses = self.0.subscribe();
        // A voter that does not respond in time is left out.
        drop(tokio::time::timeout(wait_max, responses.wait_for(|it| it.awaited.is_empty())).await);
        self.0.send_if_modified(|responses| {
            let defers = !responses.ahead.is_empty() && responses.deferrals < FIRST_ELECTION_DEFERRALS_MAX;
            responses.deferrals += u32::from(defers);
            defers
        })
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Uuid;

    use super::*;
    use crate::raft::entry_id;

    #[tokio::test(start_paused = true)]
    async fn a_voter_that_is_silent_or_never_wins_does_not_prevent_the_election() {
        let (election, wait_max) = (FirstElection::default(), Duration::from_millis(250));
        let voter = VoterId { id: 2, directory_id: Uuid([2; 16]) };
        election.note_request(voter);
        assert!(!election.defers(wait_max).await);
        election.note_response(voter, Some(entry_id(1, 9)), Some(entry_id(1, 8)));
        for _ in 0..FIRST_ELECTION_DEFERRALS_MAX {
            assert!(election.defers(wait_max).await);
        }
        assert!(!election.defers(wait_max).await);
    }
}
