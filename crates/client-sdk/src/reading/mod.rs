//! The rules for reading a partition that all readers share: the consumer, the commands, the mirror and the table writer.
//!
//! [`attempt`] fetches from one partition, and decides whether an empty response is a gap. [`aborted`] decides which batches are
//! committed. Callers have their own connections and retries; [`single`] has the simplest ones.

pub(crate) mod aborted;
pub(crate) mod attempt;
pub(crate) mod peek;
pub(crate) mod single;
