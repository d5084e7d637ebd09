//! Notices a pause in which the source's cleaner may have removed tombstones that were never copied. Their keys would live on in the copy.

use ottla_protocol::records::Batches;

use super::Link;
use super::ledger::Log;
use crate::error::Error;
use crate::model::{Partition, Run, Topic, now_ms};
use crate::report::Note;

/// The cleaner has not removed tombstones and markers that were written since then. `None` if it does not clean the topic.
pub(crate) fn deletions_remain_since_ms(topic: &Topic) -> Option<i64> {
    let retention_ms: i64 = topic.settings.get("delete.retention.ms")?.value.parse().ok()?;
    topic.is_compacted().then(|| now_ms().saturating_sub(retention_ms))
}

/// Whether a gap in this run may have had a tombstone of a key that the sink has. One that the sink lacks was written after the log was last
/// complete, and stays for `delete.retention.ms`.
pub(super) fn is_at_risk(partition: Partition<'_>, log: &Log, run: &Run, sink_end: i64) -> bool {
    let since_ms = log.complete_ms.get().zip(deletions_remain_since_ms(partition.topic));
    since_ms.is_some_and(|(complete_ms, safe_ms)| complete_ms < safe_ms) && run.log_start < sink_end
}

/// Warns if the sink's last batch, which ends at `end`, is so old that the cleaner may have removed tombstones after it. This is for a sink
/// that has never had a complete round, so that nothing tells when that batch was copied.
pub(super) async fn note_old_end(link: &Link<'_>, partition: Partition<'_>, end: i64) -> Result<(), Error> {
    let Some(safe_since_ms) = deletions_remain_since_ms(partition.topic) else { return Ok(()) };
    let run = link.sink.read_back(partition, end - 1, end).await?;
    if Batches::new(&run.batches).flatten().all(|batch| batch.header().max_timestamp < safe_since_ms) {
        link.notes.tell([Note::new(
            format!("topic {}", partition.topic.name),
            "its copy resumes after records that are older than its delete.retention.ms: if it has paused for that long, keys \
             that were deleted meanwhile may still exist in it",
            "after such a pause, delete the topic on the target and copy it again; after a shorter one, do nothing",
        )]);
    }
    Ok(())
}

/// For a topic whose copy has met such a gap.
pub(crate) fn missed(topic: &str) -> Note {
    Note::new(
        format!("topic {topic}"),
        "its copy was behind for longer than its delete.retention.ms, and the source has compacted it meanwhile: keys that \
         were deleted there may still exist in the copy",
        "while the source is available and the copy is read-only, delete the topic on the target or use --resync, so that it is \
         copied again",
    )
}
