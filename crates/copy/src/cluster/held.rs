//! Decides what a topic that the target has already means for a copy.

use ottla_protocol::generated::alter_copies::DescribedCopy;
use ottla_protocol::text::counted;

use super::copies::{cuts_of, is_opened};
use super::standby::opening::Opening;
use crate::ends::Held;
use crate::error::Error;
use crate::model::{Bounds, Topic};

/// Of the topics that a refusal names.
const NAMED_MAX: usize = 20;
/// The end of a refusal.
const ADVICE: &str = "exclude the topic, delete it there, or restore it under another name; if the \
    target is an old primary or a second standby, use `ottla migrate --failback DIR`";
/// Precedes [`ADVICE`] if a resync would help.
const RESYNC_ADVICE: &str = "if the source has recreated the topic, replace its copy with `ottla migrate --resync TOPIC`, \
    which saves the old records; otherwise ";

/// `bounds` are those of the target's partitions. The error says why the topic cannot be copied.
pub(super) fn held(topic: &Topic, copy: &DescribedCopy, mut bounds: Vec<Bounds>) -> Result<Held, String> {
    let (name, count) = (&topic.name, topic.each_partition().count());
    if copy.sealed {
        return Err(format!(
            "a failback was started for topic {name}, and has to be repeated with --failback DIR"
        ));
    }
    if !copy.origin.is_empty() && copy.origin != topic.origin {
        return Err(format!("topic {name} is the copy of another topic ({})", copy.origin));
    }
    if is_opened(copy) {
        let mark = |index: usize| copy.end_offsets.get(index).copied().unwrap_or(0);
        let is_written = bounds.iter().enumerate().any(|(index, bounds)| bounds.end > mark(index));
        let starts = bounds.iter().map(|bounds| bounds.start).collect();
        return Ok(Held::Opened { starts, ends: (0..count).map(mark).collect(), is_written });
    }
    if !copy.closed && bounds.iter().any(|bounds| bounds.end > 0) {
        return Err(has_other_records(name));
    }
    if bounds.len() > count {
        // Keys would go to other partitions than their earlier records.
        return Err(format!("topic {name} has {} instead of {count}", counted(bounds.len(), "partition")));
    }
    bounds.resize(count, Bounds::default());
    if copy.note.is_empty() {
        return Ok(Held::Part(bounds));
    }
    if Opening::of(copy).is_some() {
        return Err(format!(
            "a promotion was started for topic {name}, and has to be repeated with --promote"
        ));
    }
    let mut cuts = cuts_of(&copy.note)
        .ok_or_else(|| format!("topic {name} was partly copied by another version of this program"))?;
    cuts.resize_with(count, Default::default);
    Ok(Held::Cut(bounds, cuts))
}

pub(super) fn has_other_records(name: &str) -> String {
    format!("topic {name} has other records")
}

/// Whether this is an unfinished copy of an earlier topic of the same name and cluster.
pub(super) fn is_outdated(topic: &Topic, copy: &DescribedCopy) -> bool {
    let [ours, theirs] = [copy.origin.as_str(), &topic.origin].map(|origin| origin.rsplit_once('/'));
    let is_recreated =
        ours.zip(theirs).is_some_and(|(ours, theirs)| ours.0 == theirs.0 && ours.1 != theirs.1);
    is_recreated && copy.closed && !copy.sealed && copy.note.is_empty()
}

/// The error for the topics that are in the way.
pub(super) fn refusal(mut reasons: Vec<String>, advises_resync: bool) -> Error {
    if reasons.len() > NAMED_MAX {
        let more = reasons.split_off(NAMED_MAX).len();
        reasons.push(format!("and {more} more"));
    }
    let resync = if advises_resync { RESYNC_ADVICE } else { "" };
    Error::Refused(format!("on the target, {}: {resync}{ADVICE}", reasons.join("; ")))
}

/// The text of a [`refusal`] up to its advice; `None` for any other text.
pub(super) fn without_advice(text: &str) -> Option<&str> {
    text.strip_suffix(ADVICE).map(|rest| rest.strip_suffix(RESYNC_ADVICE).unwrap_or(rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::copies::note_of;
    use crate::model::Cut;

    fn ending(ends: &[i64]) -> Vec<Bounds> {
        ends.iter().map(|end| Bounds { start: 0, stable: *end, end: *end }).collect()
    }

    fn check(copy: &DescribedCopy, ends: &[i64]) -> Result<Held, String> {
        let topic = Topic { name: "t".into(), origin: "c/1".into(), partitions: 2, ..Topic::default() };
        held(&topic, copy, ending(ends))
    }

    fn closed() -> DescribedCopy {
        DescribedCopy { origin: "c/1".into(), closed: true, ..DescribedCopy::default() }
    }

    #[test]
    fn a_resync_is_advised_only_for_an_unfinished_copy_from_the_same_cluster() {
        let topic = Topic { origin: "c/1".into(), ..Topic::default() };
        let cases = [("c/2", true, true), ("c/2", false, false), ("c/1", true, false), ("d/2", true, false)];
        for (origin, closed, is_advised) in cases {
            let copy = DescribedCopy { origin: origin.into(), closed, ..DescribedCopy::default() };
            let text = refusal(vec!["why".to_owned()], is_outdated(&topic, &copy)).to_string();
            assert_eq!(text.contains("--resync"), is_advised, "{origin}, {closed}");
            assert_eq!(without_advice(&text), Some("on the target, why: "));
        }
    }

    #[test]
    fn only_an_empty_topic_or_a_copy_of_the_same_one_is_continued() {
        let (plain, other) = (DescribedCopy::default(), DescribedCopy { origin: "c/2".into(), ..closed() });
        assert_eq!(check(&plain, &[0]), Ok(Held::Part(ending(&[0, 0]))));
        assert_eq!(check(&closed(), &[7]), Ok(Held::Part(ending(&[7, 0]))));
        assert_eq!(check(&plain, &[0, 1]).unwrap_err(), "topic t has other records");
        assert_eq!(check(&plain, &[0, 0, 0]).unwrap_err(), "topic t has 3 partitions instead of 2");
        assert_eq!(check(&other, &[0, 0]).unwrap_err(), "topic t is the copy of another topic (c/2)");
    }

    #[test]
    fn kept_cuts_are_found_again() {
        let cut = Cut { start: 1, end: 7, tail: [(1000, 12)].into() };
        let copy = DescribedCopy { note: note_of(std::slice::from_ref(&cut)), ..closed() };
        assert_eq!(check(&copy, &[9]), Ok(Held::Cut(ending(&[9, 0]), vec![cut, Cut::default()])));
        assert!(check(&DescribedCopy { note: "{}".into(), ..closed() }, &[9]).is_err());
    }

    #[test]
    fn a_write_to_any_partition_of_an_opened_topic_is_seen() {
        let opened = DescribedCopy { closed: false, end_offsets: vec![7], ..closed() };
        assert_eq!(
            check(&opened, &[7]),
            Ok(Held::Opened { starts: vec![0], ends: vec![7, 0], is_written: false })
        );
        assert_eq!(
            check(&opened, &[7, 0, 1]),
            Ok(Held::Opened { starts: vec![0; 3], ends: vec![7, 0], is_written: true })
        );
    }
}
