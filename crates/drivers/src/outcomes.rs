//! What a coordinator or a leader has answered about the partitions of one transaction.

use std::collections::BTreeMap;

use ottla_cluster::transactions::Reply;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;

/// An outcome for every partition.
#[derive(Debug)]
pub struct Outcomes {
    named: BTreeMap<Str, BTreeMap<i32, ErrorCode>>,
    others: ErrorCode,
}

impl Outcomes {
    /// The same code for all partitions, which may be NONE.
    pub fn all(code: ErrorCode) -> Self {
        Self { named: BTreeMap::new(), others: code }
    }

    /// Nothing was heard: whoever has asked tries again.
    pub fn unanswered() -> Self {
        Self::all(ErrorCode::NetworkException)
    }

    /// What a coordinator's shard has replied to [`Question::request`](crate::verification::Question::request).
    pub fn of_reply(reply: Reply) -> Self {
        match reply {
            Reply::Done => Self::all(ErrorCode::None),
            Reply::Refused(code) => Self::all(code),
            Reply::NotAdded(missing) => {
                missing.into_iter().fold(Self::all(ErrorCode::None), |outcomes, (topic, indexes)| {
                    let code = ErrorCode::TransactionAbortable.code();
                    outcomes.with(topic, indexes.into_iter().map(|index| (index, code)))
                })
            }
            Reply::Producer(_) | Reply::NeedsProducerId => panic!("partitions are answered with {reply:?}"),
        }
    }

    /// Sets the codes of some of a topic's partitions, as they are on the wire.
    pub fn with(mut self, topic: Str, codes: impl IntoIterator<Item = (i32, i16)>) -> Self {
        let known = |code| ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
        self.named
            .entry(topic)
            .or_default()
            .extend(codes.into_iter().map(|(index, code)| (index, known(code))));
        self
    }

    pub fn of(&self, topic: &str, index: i32) -> Result<(), ErrorCode> {
        match self.named.get(topic).and_then(|codes| codes.get(&index)).unwrap_or(&self.others) {
            ErrorCode::None => Ok(()),
            code => Err(*code),
        }
    }
}
