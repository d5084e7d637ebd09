//! Exactly-once commits to one table.
//!
//! A snapshot stores its data files together with the position in the topic, and is accepted only on top of
//! the snapshot that its writer has seen. So the rows of every snapshot match its position, whichever writer
//! wins and whichever response is lost. The `state` of a table and the `decision` about an append do no I/O.

mod decision;
mod deletes;
mod format;
pub(crate) mod planted;
mod recovery;
mod scan;
mod snapshot;
mod state;
mod table;

pub(crate) use self::decision::FILE_AGE_MS_MAX;
pub use self::decision::{Append, Outcome, StagedFile};
pub(crate) use self::deletes::{deletion_hash, row_fingerprint};
pub use self::recovery::Recovery;
pub use self::scan::LiveFile;
pub(crate) use self::snapshot::{Draft, MANIFEST_FILES_MAX};
pub use self::state::State;
pub(crate) use self::table::ATTEMPTS_MAX;
pub use self::table::{Opening, Table};

pub(crate) const DAY_MS: i64 = 24 * 60 * 60 * 1000;
