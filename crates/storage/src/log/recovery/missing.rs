//! Logs of which nothing is left. An empty log must not lead in their place: its followers would truncate everything that they have. fsck
//! or an operator can remove a partition's files while the log directory keeps its id, and by that id the controller would let the last
//! member of an ISR lead again. So a recovery point without segments counts as damage, until an operator accepts the loss.

use ottla_protocol::ids::Offset;

use super::{OnDamage, remove, sync_dir};
use crate::directory::MoveMarks;
use crate::files::Entry;
use crate::log::store::SegmentStore;
use crate::log::{DamagedRange, Log, LogError, RecoveryReport};
use crate::names::moved_mark;

/// Recovers a log without a directory. That is right if it was never written to; if it had records, they are lost. If all its
/// records had been deleted, a leader's log continues after them, so that no offset is assigned twice. A follower's begins at 0:
/// the checkpoints may be those of an earlier topic of its name, and its leader says where it has to begin.
pub(super) fn recover_without_directory(
    log: &mut Log,
    recovery_point: Offset,
    on_damage: OnDamage,
    now_ms: i64,
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    log.cleaned_to = log.start_offset();
    let from = log.start_offset();
    let why = if recovery_point > from {
        format!("it is missing, but contained records up to offset {recovery_point}")
    } else if from > Offset(0) && on_damage == OnDamage::Cut {
        format!("it is missing, but began at offset {from}")
    } else {
        return Ok(());
    };
    begin_anew(log, why, on_damage, now_ms, report)
}

/// Recovers a log whose directory has no segments. The recovery point is lowered before a log is emptied: if it was not, records are lost.
pub(super) fn recover_without_segments(
    log: &mut Log,
    recovery_point: Offset,
    on_damage: OnDamage,
    now_ms: i64,
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    if recovery_point <= log.start_offset() {
        return Ok(());
    }
    let why = format!("it has no segments, but contained records up to offset {recovery_point}");
    begin_anew(log, why, on_damage, now_ms, report)
}

/// Recovers what a move has left of a log, if its new directory is missing: later records may be there. A follower fetches them again.
/// False if the log was not moved.
pub(super) fn recover_moved(
    store: &SegmentStore,
    entries: &[Entry],
    on_damage: OnDamage,
    report: &mut RecoveryReport,
) -> Result<bool, LogError> {
    let Some(target) = MoveMarks::of(entries).moved_to else { return Ok(false) };
    let (mark, file) = (store.dir.join(moved_mark(target)), store.dir.display().to_string());
    let why = format!(
        "it was moved to the log directory with id {target}, where it is missing; bring that back, or remove {} to lose what was written since",
        mark.display()
    );
    on_damage
        .handle(DamagedRange { file, position: 0, from: store.start_offset(), until: None, why }, report)?;
    remove(store, &mark)?;
    sync_dir(store).map(|()| true)
}

fn begin_anew(
    log: &mut Log,
    why: String,
    on_damage: OnDamage,
    now_ms: i64,
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    let (file, from) = (log.store.dir.display().to_string(), log.start_offset());
    on_damage.handle(DamagedRange { file, position: 0, from, until: None, why }, report)?;
    log.truncate_all_and_start_at(Offset(0), now_ms)
}
