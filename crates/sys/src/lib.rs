//! Calls to the operating system that the standard library lacks. This is the only crate with unsafe code.

mod allocator;
mod nss;
#[cfg(target_os = "linux")]
mod page_cache;
pub mod private_files;
#[cfg(target_os = "linux")]
mod range_sync;

pub use allocator::release_freed_memory;
pub use nss::avoid_nss_modules;
#[cfg(target_os = "linux")]
pub use page_cache::cached_bytes;
#[cfg(target_os = "linux")]
pub use range_sync::{RangeSync, sync_file_range};
