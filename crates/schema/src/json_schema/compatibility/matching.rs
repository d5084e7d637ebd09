//! Pairs the branches of two combinations, each at most once, so that as many as possible have a partner.

use std::collections::VecDeque;

use crate::Error;

/// For each of the `right`, its partner among the `left`. `fits` is asked for each step of the work, so it can end it, and may be
/// asked about a pair again. Branches that kept their order take one question each.
pub(super) fn pair(
    left: usize,
    right: usize,
    fits: &mut dyn FnMut(usize, usize) -> Result<bool, Error>,
) -> Result<Vec<Option<usize>>, Error> {
    let (mut of_left, mut of_right) = (vec![None; left], vec![None; right]);
    // For each of the right: in which search it was last reached, and from where.
    let mut reached = vec![None; right];
    let mut next = 0;
    for start in 0..left {
        // The shortest way to a free partner, on which those that are passed give up theirs for the next.
        let mut queue = VecDeque::from([start]);
        'search: while let Some(seeker) = queue.pop_front() {
            for candidate in (0..right).map(move |offset| (next + offset) % right) {
                if !fits(seeker, candidate)? || reached[candidate].is_some_and(|(search, _)| search == start)
                {
                    continue;
                }
                reached[candidate] = Some((start, seeker));
                if let Some(partner) = of_right[candidate] {
                    queue.push_back(partner);
                    continue;
                }
                let mut free = Some(candidate);
                while let Some((taken, (_, taker))) = free.and_then(|free| Some((free, reached[free]?))) {
                    of_right[taken] = Some(taker);
                    free = of_left[taker].replace(taken);
                }
                next = candidate + 1;
                break 'search;
            }
        }
    }
    Ok(of_right)
}
