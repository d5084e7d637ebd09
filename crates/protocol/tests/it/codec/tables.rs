//! Messages made by the schema tables go through the generated code unchanged, in every version.

use crate::codec::filler::{every, fill};
use bytes::Bytes;
use proptest::prelude::*;

#[test]
fn what_the_tables_encode_is_read_and_written_back() {
    let count = every(64, |schema, version, tape| {
        let message = Bytes::from(fill(schema, version, tape));
        let again = (schema.recode)(message.clone(), version);
        prop_assert_eq!(again.as_ref(), Ok(&message));
        Ok(())
    });
    println!("{count} messages and versions");
    assert!(count > 400, "{count} messages and versions are fewer than the specification has");
}

#[test]
fn a_message_cut_short_or_followed_by_a_byte_is_refused() {
    every(8, |schema, version, tape| {
        let message = Bytes::from(fill(schema, version, tape));
        let cut = tape.iter().map(|b| usize::from(*b)).sum::<usize>() % message.len().max(1);
        if !message.is_empty() {
            prop_assert!((schema.decode)(message.slice(..cut), version).is_err());
        }
        let longer = Bytes::from([&message[..], &[0]].concat());
        prop_assert!((schema.decode)(longer, version).is_err());
        Ok(())
    });
}
