//! Whether a batch may have been written although no attempt has succeeded.
//!
//! Such a batch must not be reported as too large, which means that it is not in the log. Nor may it be split: a broker recognizes a
//! duplicate only by the same range of sequence numbers, so the halves would be written again.

use ottla_protocol::generated::ErrorCode;

/// A broker and its leader epoch. A broker that restarts, possibly with other limits, gets a new epoch.
pub(super) type Leadership = (i32, i32);

/// The attempts to send one batch that may have written it.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    earlier: Option<Doubt>,
    last: Option<Doubt>,
}

/// One or more attempts with an unknown outcome.
#[derive(Clone, Copy, Debug)]
struct Doubt {
    /// `None` if they went to different leaders.
    leader: Option<Leadership>,
    /// The size of the batches in the smallest of the requests.
    request_bytes: usize,
    is_unanswered: bool,
}

impl Attempts {
    /// To be called before a request is written.
    pub fn begin(&mut self, leader: Leadership, request_bytes: usize) {
        self.earlier = self.doubt();
        self.last = Some(Doubt { leader: Some(leader), request_bytes, is_unanswered: true });
    }

    /// Handles the error code in the response to the last attempt.
    pub fn handle_error(&mut self, code: ErrorCode) {
        self.last = match code {
            ErrorCode::RequestTimedOut | ErrorCode::NotEnoughReplicasAfterAppend => self.last,
            // Usually nothing was appended, but a leader also returns these while it waits for its followers.
            ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => {
                self.last.map(|last| Doubt { is_unanswered: false, ..last })
            }
            _ => None,
        };
    }

    /// Forgets the attempts if all of them went to this leader in requests above its limit, which it cannot have read.
    pub fn dismiss_above(&mut self, leader: Leadership, request_bytes_max: usize) {
        if self.doubt().is_some_and(|it| it.leader == Some(leader) && it.request_bytes > request_bytes_max) {
            *self = Attempts::default();
        }
    }

    pub fn may_have_written(&self) -> bool {
        self.doubt().is_some()
    }

    /// Whether a response is missing, or says that the batch was appended without being replicated.
    pub fn has_unanswered(&self) -> bool {
        self.doubt().is_some_and(|doubt| doubt.is_unanswered)
    }

    fn doubt(&self) -> Option<Doubt> {
        self.earlier.into_iter().chain(self.last).reduce(|one, other| Doubt {
            leader: one.leader.filter(|_| one.leader == other.leader),
            request_bytes: one.request_bytes.min(other.request_bytes),
            is_unanswered: one.is_unanswered || other.is_unanswered,
        })
    }
}
