//! The files of tiered topics in a bucket.

mod store;
mod transactions;

pub use store::{Store, StoreError, TierError};
pub use transactions::{Aborted, Crossing, Ending};
