//! Lists where the standby differs from its source, and stores that on the standby, which can then tell it without the mirror.

use std::collections::BTreeMap;

use ottla_client_sdk::internals::CollectMap as _;
use ottla_protocol::copies::{PROBLEMS_PER_TOPIC_MAX, Problem, ProblemKind};

use super::ends::{Copies, Listing};
use super::state::{METADATA_LAG_MAX, State, Track};
use super::{Mirror, differences};
use crate::decisions::KEEP_COPY;
use crate::error::Error;
use crate::model::now_ms;
use crate::report::Note;

pub(super) async fn report(
    mirror: &Mirror<'_>,
    listing: &Listing,
    copies: &Copies,
    suspects_loss: bool,
) -> Result<(), Error> {
    let ours = || copies.iter().filter(|(_, copy)| copy.is_ours);
    let stored = ours().flat_map(|(_, copy)| &copy.problems);
    let of_cluster = differences::list(mirror, stored.clone());
    let since = stored.map(|it| ((it.topic.clone(), it.kind, it.group.clone()), it.since_ms)).collect_map();
    let mut by_copy: BTreeMap<&str, Vec<Problem>> =
        ours().map(|(name, _)| (name.as_str(), Vec::new())).collect_map();
    let mut homeless = Vec::new();
    for mut problem in list(mirror, listing).into_iter().chain(of_cluster) {
        let known = since.get(&(problem.topic.clone(), problem.kind, problem.group.clone()));
        // An outage gets one note, although its first partition changes as the others return.
        let is_told = problem.is_of_cluster() || problem.kind == ProblemKind::Offline && known.is_some();
        let is_gone = matches!(problem.kind, ProblemKind::Deleted | ProblemKind::Recreated);
        let advice = if is_gone && suspects_loss { KEEP_COPY } else { problem.kind.remedy() };
        mirror
            .link
            .notes
            .tell((!is_told).then(|| Note::new(problem.subject(), problem.description(), advice)));
        // The others have their own times.
        if problem.partition.is_none() && !is_gone {
            problem.since_ms = known.copied().unwrap_or(problem.since_ms);
        }
        by_copy.get_mut(problem.topic.as_str()).unwrap_or(&mut homeless).push(problem);
    }
    let mut changed = Vec::new();
    let last = by_copy.keys().next_back().copied();
    for (name, mut problems) in by_copy {
        // Topics without a copy are stored with the first copies that have room.
        let room = if Some(name) == last {
            usize::MAX
        } else {
            PROBLEMS_PER_TOPIC_MAX.saturating_sub(problems.len())
        };
        problems.extend(homeless.drain(..room.min(homeless.len())));
        if problems.len() > PROBLEMS_PER_TOPIC_MAX {
            let rest = problems.split_off(PROBLEMS_PER_TOPIC_MAX - 1);
            let detail = format!("{} more problems are not listed", rest.len());
            problems.push(Problem::new(name, ProblemKind::Other, &detail, problems[0].since_ms));
        }
        if copies[name].problems != problems {
            changed.push((name, problems));
        }
    }
    if !changed.is_empty() {
        mirror.standby.report(&changed).await?;
    }
    Ok(())
}

fn list(mirror: &Mirror<'_>, listing: &Listing) -> Vec<Problem> {
    let tracks = mirror.tracks.borrow();
    let mut all: Vec<Problem> =
        tracks.iter().flat_map(|(name, track)| of_topic(name, track, listing)).collect();
    for name in mirror.hidden.borrow().iter().filter(|name| !tracks.contains_key(*name)) {
        all.push(Problem::new(
            name,
            ProblemKind::Uncopied,
            "the source's user is not authorized to describe it",
            now_ms(),
        ));
    }
    let is_mirrored =
        |it: &&Problem| tracks.get(&it.topic).is_some_and(|track| track.state == State::Mirrored);
    all.extend(mirror.differing_groups.borrow().iter().filter(is_mirrored).cloned());
    all
}

fn of_topic(name: &str, track: &Track, listing: &Listing) -> Vec<Problem> {
    let problem = |kind, detail: &str, holds_offsets| Problem {
        holds_offsets,
        ..Problem::new(name, kind, detail, track.absence.map_or_else(now_ms, |it| it.since_ms))
    };
    let gone = |kind, what: &str, holds_offsets| match &track.failure {
        Some((ProblemKind::Deleted, why)) => {
            problem(kind, &format!("{what}; it is not pruned: {why}"), holds_offsets)
        }
        _ => problem(kind, what, holds_offsets),
    };
    let is_mirrored = track.state == State::Mirrored;
    let mut all = track.findings.current();
    all.retain(|it| {
        it.kind != ProblemKind::Offline
            || it.partition.is_some_and(|index| (index as usize) < track.lanes.len())
    });
    all.iter_mut().for_each(|it| it.holds_offsets = is_mirrored && it.kind != ProblemKind::Missed);
    if track.wider_since.is_some_and(|since| since.elapsed() >= METADATA_LAG_MAX) {
        all.push(problem(
            ProblemKind::Diverged,
            "it has more partitions on the standby than on the source",
            true,
        ));
    }
    if !all.iter().any(|it| it.holds_offsets) {
        all.extend(track.lagging.map(|why| problem(ProblemKind::Lagging, why, true)));
    }
    let of_state = match track.state {
        State::New => track
            .failure
            .as_ref()
            .map(|(kind, why)| problem(*kind, &format!("it is not copied: {why}"), true)),
        State::Mirrored => track.failure.as_ref().map(|(_, why)| {
            problem(
                ProblemKind::Settings,
                &format!("its settings or partitions cannot be copied: {why}"),
                false,
            )
        }),
        State::Unreadable => {
            let why = listing.topics.get(name).and_then(|topic| topic.as_ref().err());
            why.filter(|_| track.since.elapsed() >= METADATA_LAG_MAX)
                .map(|why| problem(ProblemKind::Uncopied, why, true))
        }
        State::Deleted => {
            Some(gone(ProblemKind::Deleted, "it was deleted on the source, and its copy is kept", false))
        }
        State::Recreated => Some(gone(
            ProblemKind::Recreated,
            "it was deleted and created again on the source, and the standby still has the old topic",
            true,
        )),
        State::Conflict(why) => return vec![problem(ProblemKind::Conflict, why, true)],
        State::Spared => {
            return vec![problem(
                ProblemKind::Other,
                "it is not copied, since other topics of its source were promoted: promote the remaining copies, or delete the promoted topics",
                true,
            )];
        }
        State::Taken | State::Finished => return Vec::new(),
    };
    of_state.into_iter().chain(all).collect()
}
