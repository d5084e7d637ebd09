//! Finds where a log can be read again. Brokers do not tell how far damage goes, so offsets are tried.

use crate::error::Error;

/// Each step is this part of the way so far. An intact range that is shorter than a step, between two damaged ones, may be passed over.
const STEP_DIVISOR: i64 = 4;

/// The first readable offset after `from`, which is not readable; `until` if there is none.
pub(super) async fn end_of_damage(
    from: i64,
    until: i64,
    is_readable: impl AsyncFn(i64) -> Result<bool, Error>,
) -> Result<i64, Error> {
    let (mut bad, mut good) = (from, until);
    while bad + 1 < good {
        let offset = bad.midpoint(good).min(bad.saturating_add(1 + (bad - from) / STEP_DIVISOR));
        if is_readable(offset).await? {
            good = offset;
        } else {
            bad = offset;
        }
    }
    Ok(good)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_intact_offset_is_found_although_more_damage_follows() {
        for end in [11, 12, 1000, 999_999, 1_000_000] {
            let found = end_of_damage(10, 1_000_000, async |at| Ok((end..end * 3 / 2).contains(&at)));
            assert_eq!(found.await.unwrap(), end);
        }
    }
}
