//! The bucket of tiered storage as the source of a restore. `shelf` finds the topics, `log` has one partition, `checking` finds damage, and `source` reads them.
//!
//! No metadata says which manifest was committed, so the newest one counts. Whatever that has was stable on a leader.

mod checking;
mod log;
mod shelf;
mod source;
#[cfg(test)]
mod tests;
mod uploads;

use futures_util::future::LocalBoxFuture;
use ottla_tier::{Store, TierError};

use self::shelf::Shelf;
pub(crate) use self::source::TieredSource;
pub(crate) use self::uploads::note_on_uploads;
use crate::backup::{Place, has_backups};
use crate::error::Error;

/// Partitions or files that are looked at at a time.
const PARALLEL_MAX: usize = 8;

/// The names of the tiered topics that a restore from `place` chooses from. `None` if it takes a backup.
///
/// # Errors
/// [`Error::NotFound`] if there is neither; [`Error::Refused`] for several clusters; those of the place.
pub fn tiered_topics(place: &Place) -> LocalBoxFuture<'_, Result<Option<Vec<String>>, Error>> {
    Box::pin(async move {
        let Some(shelf) = find(place).await? else { return Ok(None) };
        let mut names = shelf.names();
        if !matches!(shelf.schemas().await, Err(TierError::Missing(_))) {
            names.push(crate::SCHEMAS_TOPIC.to_owned());
        }
        Ok(Some(names))
    })
}

/// `None` if the place has backups. A longer path names the tiered topics beside them.
pub(crate) async fn find(place: &Place) -> Result<Option<Shelf<impl Store + use<>>>, Error> {
    if has_backups(place).await? {
        return Ok(None);
    }
    Shelf::find(place.store.clone(), &place.to_string()).await.map(Some)
}
