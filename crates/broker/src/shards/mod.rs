//! State machines that are kept in an internal topic, with one shard for each of its partitions.

pub(crate) mod groups;
