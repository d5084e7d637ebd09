//! The files of tiered topics in a bucket.
