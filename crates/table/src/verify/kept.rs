//! Compares the rows of an upsert table whose records have Debezium's placeholder for an unchanged value.
//!
//! The first pass over the records only finds these rows. The second one compares each kept value with that of the
//! key's last record that has one, and the rest of the row with its own record.

use std::collections::HashMap;

use bytes::Bytes;

use crate::data::{DataError, Part, PartialDigest, Row, Verdict, Verifier};
use crate::upsert::{Change, KeyHash};

#[derive(Default)]
pub(super) struct KeptValues {
    rows: HashMap<KeyHash, Kept>,
    is_comparing: bool,
}

struct Kept {
    parts: Vec<Part>,
    stored: Option<PartialDigest>,
    /// For each part, the hash of the last value that was read. `None` if the topic no longer has one.
    expected: Vec<Option<u64>>,
}

impl KeptValues {
    /// Ends the first pass. Returns whether a second one is needed.
    pub fn begin_comparison(&mut self) -> bool {
        self.is_comparing = !self.rows.is_empty();
        self.is_comparing
    }

    /// `key_at` returns the key at a position of the file, unless that row is deleted.
    pub fn add_rows(
        &mut self,
        verifier: &Verifier,
        file: Bytes,
        key_at: impl Fn(usize) -> Option<KeyHash>,
    ) -> Result<(), DataError> {
        if !self.is_comparing {
            return Ok(());
        }
        let digests =
            verifier.read_digests(file, |position| Some(&self.rows.get(&key_at(position)?)?.parts[..]))?;
        for (position, digest) in digests {
            if let Some(kept) = key_at(position).and_then(|key| self.rows.get_mut(&key)) {
                kept.stored = Some(digest);
            }
        }
        Ok(())
    }

    /// Takes a record that is not the one of its key's row.
    pub fn add_record(
        &mut self,
        verifier: &mut Verifier,
        key: KeyHash,
        change: &Change<'_>,
    ) -> Result<(), DataError> {
        let Some(kept) = self.rows.get_mut(&key).filter(|_| self.is_comparing) else { return Ok(()) };
        let unchanged = unchanged_parts(verifier, change)?;
        let digest = verifier.digest(&change.record, &change.body, &kept.parts)?;
        for (index, _) in kept.parts.iter().enumerate().filter(|(_, part)| !unchanged.contains(part)) {
            // A record that gives no value may have been decoded in another way when its row was written.
            kept.expected[index] =
                digest.as_ref().map(|digest| digest.parts[index]).filter(|hash| *hash != 0);
        }
        Ok(())
    }

    /// Compares any row with its own record.
    pub fn compare(
        &mut self,
        verifier: &mut Verifier,
        key: KeyHash,
        row: &Row,
        change: Change<'_>,
    ) -> Result<Verdict, DataError> {
        let parts = unchanged_parts(verifier, &change)?;
        let digest =
            if parts.is_empty() { None } else { verifier.digest(&change.record, &change.body, &parts)? };
        let verdict = verifier.compare_decoded(row, &change.record, change.body)?;
        let Some(digest) = digest.filter(|_| verdict == Verdict::Same || verdict == Verdict::OTHER_VALUE)
        else {
            return Ok(verdict);
        };
        let kept = self.rows.entry(key).or_insert_with(|| Kept {
            expected: vec![None; parts.len()],
            parts,
            stored: None,
        });
        let is_same = kept.stored.as_ref().is_some_and(|stored| {
            let is_kept = |(stored, expected): (&u64, &Option<u64>)| match stored {
                0 => row.has_error,
                _ => expected.is_none_or(|expected| expected == *stored),
            };
            stored.rest == digest.rest && stored.parts.iter().zip(&kept.expected).all(is_kept)
        });
        Ok(if is_same { Verdict::Same } else { Verdict::OTHER_VALUE })
    }
}

fn unchanged_parts(verifier: &mut Verifier, change: &Change<'_>) -> Result<Vec<Part>, DataError> {
    change.unchanged.iter().filter_map(|field| verifier.part(&change.body, field).transpose()).collect()
}
