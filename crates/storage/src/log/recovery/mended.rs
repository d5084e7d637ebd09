//! Cuts a log that an operator has repaired with [`crate::mending`], so that the removed records are fetched from another replica.

use crate::checksums::CheckedFile;
use crate::log::{DamagedRange, Log, LogError, OnDamage, RecoveryReport};
use crate::mending::read_mended_from;
use crate::names::{MENDED_FILE, segment_path};

/// A repaired log lacks records that a leader may have, so it counts as damaged. With [`OnDamage::Cut`] it is cut at its first hole.
pub(super) fn cut_mended(
    log: &mut Log,
    on_damage: OnDamage,
    report: &mut RecoveryReport,
    now_ms: i64,
) -> Result<(), LogError> {
    let path = log.store.dir.join(MENDED_FILE);
    let failed = |error| LogError::read(format!("cannot read or remove {}", path.display()), error);
    let Some(from) = read_mended_from(log.store.files(), &log.store.dir).map_err(failed)? else {
        return Ok(());
    };
    let damage = |log: &Log| {
        let segment = log.store.segments.get(log.store.segments.index_of(from));
        let file =
            segment.map_or(log.store.dir.clone(), |it| segment_path(&log.store.dir, it.base_offset, "log"));
        DamagedRange {
            file: file.display().to_string(),
            position: segment.map_or(0, |it| it.size_bytes),
            from,
            until: None,
            why: "records were lost here when the log was repaired".to_owned(),
        }
    };
    if from < log.end_offset() {
        if on_damage != OnDamage::Cut {
            return Err(LogError::Damaged(Box::new(damage(log))));
        }
        log.truncate_to(from, now_ms)?;
        report.cut_at = Some(log.end_offset());
        report.damage.get_or_insert_with(|| damage(log));
    }
    let file = CheckedFile::find(log.store.files(), &log.store.dir, MENDED_FILE);
    file.and_then(|mut file| file.remove(log.store.files()))
        .and_then(|()| log.store.files().sync_dir(&log.store.dir))
        .map_err(failed)
}

/// Lets a repaired log that has other replicas end behind its last batch, if its end was lost. Otherwise it would look as long as theirs,
/// and a follower that has the records would not take over.
pub(super) fn cut_mended_end(
    log: &mut Log,
    report: &mut RecoveryReport,
    now_ms: i64,
) -> Result<(), LogError> {
    let Some(index) = log.store.segments.len().checked_sub(2) else { return Ok(()) };
    let (before, last) = (&log.store.segments[index], &log.store.segments[index + 1]);
    if last.size_bytes > 0 {
        return Ok(());
    }
    let (end, _) =
        before.read_end().map_err(|error| log.store.segment_error(before, before.base_offset, error))?;
    if (log.start_offset()..last.base_offset).contains(&end) {
        let damage = DamagedRange {
            file: segment_path(&log.store.dir, before.base_offset, "log").display().to_string(),
            position: before.size_bytes,
            from: end,
            until: None,
            why: "records were lost here when the log was repaired".to_owned(),
        };
        log.truncate_to(end, now_ms)?;
        report.cut_at = Some(log.end_offset());
        report.damage.get_or_insert(damage);
    }
    Ok(())
}
