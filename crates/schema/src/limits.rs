//! What a schema and the work on it may cost. Beyond that comes [`Error::Limit`].

use crate::Error;
use crate::fault::Fault;

/// The text of one schema, in bytes.
pub const SCHEMA_BYTES: usize = 1 << 20;
/// The texts of a schema and of all that it refers to, directly or not, in bytes.
pub const TOTAL_BYTES: usize = 8 << 20;
/// The schemas that one refers to, directly or not.
pub const REFERENCES: usize = 1000;
/// How deeply the text of a schema, or a record, is nested. All recursion must fit into a thread's 2 MiB, also without optimization.
pub const DEPTH: usize = 100;
/// A full name in Protobuf, in bytes. Normalized texts and descriptors repeat it for each use.
pub const PROTOBUF_NAME_BYTES: usize = 512;
/// The JSON of one Protobuf record, in bytes.
pub const PROTOBUF_JSON_BYTES: usize = 64 << 20;
/// The steps of one request's checks, each of about the cost of comparing two fields.
pub const STEPS: u64 = 5_000_000;

/// What is left of the work that a check may do. It is counted in steps, not time, so that a busy machine gives the same verdict.
#[derive(Debug)]
pub struct Steps(u64);

impl Default for Steps {
    fn default() -> Self {
        Self(STEPS)
    }
}

impl Steps {
    pub(crate) fn take(&mut self, steps: usize) -> Result<(), Error> {
        let left = self.0.checked_sub(steps as u64);
        self.0 = left.unwrap_or(0);
        left.map(drop)
            .ok_or_else(|| Error::Limit(format!("comparing these schemas takes more than {STEPS} steps")))
    }
}

/// The steps that a record may take grow with its size, so that many small records cost no more than a large one.
pub(crate) fn record_steps(least: usize, body: &[u8]) -> usize {
    const STEPS_PER_BYTE: usize = 200;
    body.len().saturating_mul(STEPS_PER_BYTE).saturating_add(least).min(4 * STEPS as usize)
}

/// The number of typed values that a record may still be decoded to. Nulls and missing fields take no bytes,
/// so a small record could otherwise fill the memory.
pub(crate) struct ValueBudget(usize);

impl ValueBudget {
    const MIN: usize = 100_000;
    const PER_BYTE: usize = 32;
    const MAX: usize = 4_000_000;

    pub(crate) fn of(body: &[u8]) -> Self {
        Self(body.len().saturating_mul(Self::PER_BYTE).saturating_add(Self::MIN).min(Self::MAX))
    }

    #[inline]
    pub(crate) fn take(&mut self, values: usize) -> Result<(), Fault> {
        self.0 = self
            .0
            .checked_sub(values)
            .ok_or_else(|| Fault::limit("it is too large: it has too many values"))?;
        Ok(())
    }

    /// A long name from the schema counts as several values, which also limits the size of the JSON.
    #[inline]
    pub(crate) fn take_named(&mut self, name: &str) -> Result<(), Fault> {
        self.take(1 + name.len() / 64)
    }
}

/// The depth of what lies within `depth`.
pub(crate) fn deeper(depth: usize) -> Result<usize, Error> {
    if depth < DEPTH {
        Ok(depth + 1)
    } else {
        Err(Error::Limit(format!("it is nested more than {DEPTH} levels deep")))
    }
}
