//! Tells from the origins of copies how the topics of two clusters are related, and so which cluster is the primary.

use std::collections::BTreeSet;

use ottla_client_sdk::Client;

use crate::cluster::copies::is_opened;
use crate::cluster::standby::opening::Opening;
use crate::cluster::target::{Described, Target};
use crate::decisions::KEEP_COPY;
use crate::error::Error;
use crate::options::{Mode, Selection};
use crate::report::Note;

/// A topic of the old primary that has to give way to the new one's of its name.
pub(super) struct Pair {
    pub old: Described,
    pub new: Described,
    /// What a copy of the new topic has as its origin.
    pub new_origin: String,
    /// Whether the new topic began as a copy of the old one, or of the same source.
    pub is_forked: bool,
    /// Whether the old topic is a read-only copy on a second standby.
    pub is_sibling: bool,
}

impl Pair {
    /// Until this time, the new topic had nothing that the old one lacks.
    pub(super) fn complete_ms(&self) -> Option<i64> {
        if self.is_sibling {
            return Some(self.old.copy.round_time_ms).filter(|ms| *ms >= 0);
        }
        Opening::of(&self.new.copy).map(|opening| opening.time_ms)
    }
}

pub(super) struct Relations {
    pub new_id: String,
    pub old_id: String,
    pub pairs: Vec<Pair>,
    pub left_out: BTreeSet<String>,
    pub notes: Vec<Note>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Relation {
    /// The new topic was opened as a copy of the old one.
    Forked,
    /// The old topic was opened as a copy of the new one since.
    Returned,
    /// The old topic is being copied into.
    Copy,
    /// The new topic is, or a failback has sealed it.
    NotPromoted,
    /// The old topic is still a copy of the former primary, whose place the new topic has taken.
    Sibling,
    Unrelated,
}

fn origin(cluster_id: &str, topic: &Described) -> String {
    format!("{cluster_id}/{}", topic.copy.topic_id)
}

fn relation((old_id, old): (&str, &Described), (new_id, new): (&str, &Described)) -> Relation {
    // Two topics that have gone back and forth are copies of each other. Logs only grow, so the later copy has the higher ends.
    let age = |topic: &Described| {
        let ends: i128 = topic.copy.end_offsets.iter().copied().map(i128::from).sum();
        (ends, Opening::of(&topic.copy).map(|opening| opening.time_ms))
    };
    let is_following = old.copy.closed && !old.copy.sealed && old.copy.note.is_empty();
    match (new.copy.origin == origin(old_id, old), old.copy.origin == origin(new_id, new)) {
        _ if new.copy.closed => Relation::NotPromoted,
        (is_copy_of_old, false) if is_following && (is_copy_of_old || new.copy.origin == old.copy.origin) => {
            Relation::Sibling
        }
        _ if old.copy.closed && !old.copy.sealed => Relation::Copy,
        (true, true) if age(new) > age(old) => Relation::Forked,
        (_, true) => Relation::Returned,
        (true, false) => Relation::Forked,
        (false, false) => Relation::Unrelated,
    }
}

async fn cluster_id(client: &Client) -> Result<String, Error> {
    Ok(client.admin().describe_cluster().await.map_err(Error::Target)?.id.unwrap_or_default())
}

fn find<'a>(topics: &'a [Described], name: &str) -> Option<&'a Described> {
    topics.binary_search_by(|topic| topic.name.as_str().cmp(name)).ok().map(|at| &topics[at])
}

impl Relations {
    /// Fails if topics would have to give way to a cluster that is not known to have taken this one's place.
    pub(super) async fn of(new: &Client, old: &Target, selection: &Selection) -> Result<Self, Error> {
        let old_topics = old.describe(|name| selection.has_topic(name)).await?;
        let new_topics = Target::new(new).describe(|_| true).await.map_err(|error| match error {
            Error::Refused(_) => Error::Refused(
                "the --from cluster does not report the offsets at which it was promoted: it must be the promoted Ottla \
                 cluster, and its user needs the Describe permission on that cluster".to_owned(),
            ),
            error => error.of_source(),
        })?;
        let (new_id, old_id) =
            (cluster_id(new).await.map_err(Error::of_source)?, cluster_id(old.client()).await?);
        let (mut pairs, mut notes, mut returned) = (Vec::new(), Vec::new(), None);
        let is_left_out = |it: &&Described| {
            it.copy.closed && selection.has_topic(&it.name) && find(&old_topics, &it.name).is_some()
        };
        let left_out: BTreeSet<String> =
            new_topics.iter().filter(is_left_out).map(|it| it.name.clone()).collect();
        for old in &old_topics {
            let mut note =
                |problem, advice| notes.push(Note::new(format!("topic {}", old.name), problem, advice));
            let Some(new) = find(&new_topics, &old.name) else {
                let is_promoted =
                    old.source() == Some(&new_id) && Opening::of(&old.copy).is_some_and(|it| it.is_promotion);
                note(
                    match old.copy.closed {
                        true => "the new primary has no such topic, so it stays a read-only copy",
                        false => {
                            "the new primary has no such topic, so it stays as it is, and clients can still write to it"
                        }
                    },
                    match is_promoted {
                        true => {
                            "delete it here: since it was promoted once, the mirror copies no new topic, ACL or quota until then"
                        }
                        false if old.copy.closed && old.source() == Some(&new_id) => KEEP_COPY,
                        false => {
                            "copy it there with `ottla migrate --topic` and then repeat this failback, or delete it here"
                        }
                    },
                );
                continue;
            };
            match relation((&old_id, old), (&new_id, new)) {
                Relation::Copy => {}
                Relation::Returned => returned = Some(&old.name),
                Relation::NotPromoted => note(
                    "it is still read-only on the new primary, so it is skipped",
                    "promote it on the new primary to include it in the failback",
                ),
                relation @ (Relation::Forked | Relation::Sibling | Relation::Unrelated) => pairs.push(Pair {
                    old: old.clone(),
                    new: new.clone(),
                    new_origin: origin(&new_id, new),
                    is_forked: relation != Relation::Unrelated,
                    is_sibling: relation == Relation::Sibling,
                }),
            }
        }
        let has_taken_over = !pairs.is_empty() && pairs.iter().all(|pair| pair.is_sibling)
            || new_topics.iter().any(|it| is_opened(&it.copy) && it.source() == Some(&old_id));
        if !has_taken_over && (!pairs.is_empty() || !left_out.is_empty()) {
            return Err(Error::Refused(
                "no topic on the --from cluster was promoted from a copy of this cluster, so nothing was changed: --from must \
                 be the promoted standby, and --bootstrap the old primary".to_owned(),
            ));
        }
        // Such as a service with --failback that starts again after the way back is complete.
        if let Some((returned, unrelated)) = returned.zip(pairs.iter().find(|pair| !pair.is_forked)) {
            return Err(Error::Refused(format!(
                "this cluster is the primary of topic {returned} again, and its topic {} was never copied to the other: if that is to be replaced, select it alone with --topic",
                unrelated.old.name
            )));
        }
        Ok(Self { new_id, old_id, pairs, left_out, notes })
    }
}

/// Fails if a migration would pass over a topic as finished earlier, and add ACLs and other topics, although the roles have changed since.
pub(crate) async fn refuse_old_primary(
    source: &Client,
    target: &Client,
    selection: &Selection,
    mode: Mode,
) -> Result<(), Error> {
    // The migration says what is wrong with either end.
    let Ok(old_topics) = Target::new(target).describe(|name| selection.has_topic(name)).await else {
        return Ok(());
    };
    // A mirror also passes over topics that have records of their own.
    let is_passed_over =
        |old: &Described| if mode == Mode::Follow { !old.copy.closed } else { is_opened(&old.copy) };
    let is_opened_there = |name: &str| find(&old_topics, name).is_some_and(is_passed_over);
    if !old_topics.iter().any(is_passed_over) {
        return Ok(());
    }
    let Ok(new_topics) = Target::new(source).describe(is_opened_there).await else { return Ok(()) };
    let (new_id, old_id) = (cluster_id(source).await.map_err(Error::of_source)?, cluster_id(target).await?);
    for new in &new_topics {
        let Some(old) = find(&old_topics, &new.name) else { continue };
        let problem = match relation((&old_id, old), (&new_id, new)) {
            Relation::Forked => {
                "has taken over topic TOPIC from the target: use --failback DIR to make the target a copy again"
            }
            Relation::NotPromoted if !new.copy.sealed && new.copy.origin == origin(&old_id, old) => {
                "is a standby of the target, which is the primary of topic TOPIC: stop this mirror, or swap the two addresses"
            }
            _ => continue,
        };
        return Err(Error::Refused(format!("the source {}", problem.replace("TOPIC", &new.name))));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ottla_client_sdk::Uuid;
    use ottla_protocol::generated::alter_copies::DescribedCopy;

    use super::*;

    fn topic(id: u8) -> Described {
        let copy = DescribedCopy { topic_id: Uuid([id; 16]), ..DescribedCopy::default() };
        Described { name: "t".to_owned(), partitions: 1, copy }
    }

    /// `topic` after it was opened as a copy of `of`.
    fn opened(mut topic: Described, of: (&str, &Described), end: i64, time_ms: i64) -> Described {
        topic.copy.origin = origin(of.0, of.1).into();
        topic.copy.end_offsets = vec![end];
        topic.copy.note = Opening { time_ms, ..Opening::default() }.note();
        topic
    }

    #[test]
    fn the_later_of_two_copies_of_each_other_is_the_primary() {
        let both =
            |a: &Described, b: &Described| [relation(("a", a), ("b", b)), relation(("b", b), ("a", a))];
        let a = topic(1);
        assert_eq!(both(&a, &topic(2)), [Relation::Unrelated; 2]);
        let b = opened(topic(2), ("a", &a), 7, 100);
        assert_eq!(both(&a, &b), [Relation::Forked, Relation::Returned]);
        // A clock that is behind does not matter once a record was written.
        for (end, time_ms) in [(8, 50), (7, 200)] {
            let a = opened(a.clone(), ("b", &b), end, time_ms);
            assert_eq!(both(&a, &b), [Relation::Returned, Relation::Forked]);
        }
        let replaced = opened(topic(3), ("b", &b), 7, 0);
        assert_eq!(both(&replaced, &b), [Relation::Returned, Relation::Forked]);
        let mut closed = b;
        closed.copy.closed = true;
        assert_eq!(both(&a, &closed), [Relation::NotPromoted, Relation::Copy]);
    }
}
