//! What applications with transactions have to know about a copy, which has their records but not their transactional ids.

use crate::options::Mode;
use crate::report::Note;

pub(crate) fn notes(mode: Mode) -> Vec<Note> {
    let mut notes = vec![Note::new(
        "transactional ids",
        "they are not copied, so a Flink job with an exactly-once sink cannot start from its savepoint on the target: it commits its last \
         transactions again",
        "stop such a job with a savepoint, give its Kafka sink a new uid, and start it with \
         execution.state-recovery.ignore-unclaimed-state=true; other applications keep their ids",
    )];
    notes.extend((mode == Mode::Once).then(|| {
        Note::new(
            "committed offsets",
            "if transactions were written while the source was read, a restored committed offset may be behind a transaction's \
             output, and the application then processes those records again",
            "for exactly-once processing, stop such applications before the backup, or move their groups with `ottla group reset`",
        )
    }));
    notes
}
