//! Arbitrary text as a record filter, and as a list of fields.
#![no_main]

use libfuzzer_sys::fuzz_target;
use ottla_admin::filter::{Condition, Expression, FILTER_BYTES_MAX, Filter, Path, Search};

#[path = "../bodies/filter.rs"]
mod body;

fuzz_target!(|data: &[u8]| body::filter(data));
