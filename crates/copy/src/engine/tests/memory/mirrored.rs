//! The ends in memory as those of a mirror.

use std::collections::BTreeSet;
use std::rc::Rc;

use async_trait::async_trait;
use ottla_client_sdk::Uuid;
use ottla_protocol::copies::Problem;

use super::{MemoryLog, MemorySink, MemorySource, outage, position};
use crate::decisions::Decisions;
use crate::ends::{Sink, Source};
use crate::engine::mirror::ends::{Copies, Listing, Primary, Sight, Stage, Standby, Stored, Watched};
use crate::error::Error;
use crate::model::{Bounds, Catalog, Partition, Position, SourceRounds, Tenure, Topic};
use crate::options::Selection;
use crate::report::Note;

#[async_trait(?Send)]
impl Watched for MemorySource<'_> {
    fn leader(&self, _: Partition<'_>) -> Option<i32> {
        Some(1)
    }

    async fn look(&self, _: i32, partitions: &[Partition<'_>]) -> Vec<Result<Sight, String>> {
        let sight = |it| {
            MemorySource::look(self, it, |log| Sight {
                bounds: log.bounds(),
                tenure: self.tenure(it).unwrap(),
            })
        };
        partitions.iter().map(|it| sight(*it).map_err(|error| error.to_string())).collect()
    }
}

#[async_trait(?Send)]
impl Primary for MemorySource<'_> {
    fn selects(&self, _: &str) -> bool {
        true
    }

    async fn rounds(&self) -> Result<SourceRounds, Error> {
        Ok(SourceRounds::new())
    }

    async fn list(&self, _: &[String]) -> Result<Listing, Error> {
        if self.is_down.get() {
            return Err(Error::Source(outage()));
        }
        let topics = self.catalog().await?.topics.into_iter().map(|it| (it.name.clone(), Ok(Rc::new(it))));
        let origins = self.logs.borrow().keys().map(|name| (name.clone(), name.clone())).collect();
        Ok(Listing { topics: topics.collect(), origins, ..Listing::default() })
    }
}

#[async_trait(?Send)]
impl<const IS_CONTINUED: bool> Watched for MemorySink<'_, IS_CONTINUED> {
    fn leader(&self, partition: Partition<'_>) -> Option<i32> {
        self.stored.borrow().logs.get(&partition.topic.name)?.get(partition.index as usize).map(|_| 1)
    }

    async fn look(&self, _: i32, partitions: &[Partition<'_>]) -> Vec<Result<Sight, String>> {
        let sight = |log: &MemoryLog| Ok(Sight { bounds: log.bounds(), tenure: Tenure::default() });
        partitions.iter().map(|it| sight(it.of(&self.stored.borrow().logs))).collect()
    }
}

#[async_trait(?Send)]
impl<const IS_CONTINUED: bool> Standby for MemorySink<'_, IS_CONTINUED> {
    fn holder(&self) -> i64 {
        self.holder.set(1);
        self.holder.get()
    }

    async fn copies(&self) -> Result<Copies, Error> {
        self.step()?;
        let stored = self.stored.borrow();
        let copy = |name: &String, logs: &[MemoryLog]| Stored {
            id: Uuid([name.as_bytes()[0]; 16]),
            partitions: logs.len() as i32,
            stage: match (stored.opened.contains_key(name), stored.is_promoted) {
                (true, true) => Stage::Promoted,
                (true, false) => Stage::Opened,
                (false, _) => Stage::Copying,
            },
            origin: name.clone(),
            holder: stored.holders.get(name).copied().unwrap_or_default(),
            seen_ms: stored.seen_ms,
            epoch: stored.epochs[name],
            is_ours: self.claims.borrow().contains_key(name) && !self.is_taken(name),
            round_ms: stored
                .round
                .as_ref()
                .filter(|round| round.ends.contains_key(name))
                .map(|round| round.time_ms),
            problems: stored.problems.get(name).cloned().unwrap_or_default(),
            ..Stored::default()
        };
        Ok(stored.logs.iter().map(|(name, logs)| (name.clone(), copy(name, logs))).collect())
    }

    async fn take_over(&self, copies: Vec<(&str, &mut Stored)>) -> Result<Option<Note>, Error> {
        for (name, copy) in copies {
            self.adopt(&Topic { name: name.to_owned(), partitions: copy.partitions, ..Topic::default() })
                .await?;
            (copy.is_ours, copy.epoch) = (true, copy.epoch + 1);
        }
        Ok(None)
    }

    fn resign(&self) {
        self.claims.borrow_mut().clear();
    }

    async fn adopt(&self, topic: &Topic) -> Result<Vec<Note>, Error> {
        Ok(self.prepare(&Catalog { topics: vec![topic.clone()], ..Catalog::default() }).await?.1)
    }

    async fn drifted(&self, _: &[&Topic]) -> Result<(Vec<String>, Vec<Note>), Error> {
        self.step().map(|()| Default::default())
    }

    async fn align(&self, topic: &Topic) -> Result<Vec<Note>, Error> {
        self.adopt(topic).await
    }

    async fn discard(&self, topic: &str) -> Result<(), Error> {
        panic!("topic {topic} is pruned unasked")
    }

    async fn settle(&self, partition: Partition<'_>) -> Result<Bounds, Error> {
        self.step().map(|()| partition.of(&self.stored.borrow().logs).bounds())
    }

    async fn report(&self, problems: &[(&str, Vec<Problem>)]) -> Result<(), Error> {
        let problems = problems.iter().map(|(name, problems)| ((*name).to_owned(), problems.clone()));
        self.change(|stored| stored.problems.extend(problems))
    }

    async fn decisions(&self, _: &str) -> Result<Decisions, Error> {
        Ok(self.stored.borrow().decisions.clone())
    }

    async fn keep_loss(&self, _: &str, lost: &BTreeSet<u64>) -> Result<(), Error> {
        self.change(|stored| stored.decisions.lost.clone_from(lost))
    }

    async fn copy_access(&self, _: &Catalog, _: bool) -> Result<Option<Vec<Note>>, Error> {
        if self.stored.borrow().is_access_down {
            return Err(Error::Target(outage()));
        }
        self.step().map(|()| Some(self.stored.borrow().differences.clone()))
    }

    async fn committed(&self, _: &[Topic], _: &Selection) -> Result<Vec<Position>, Error> {
        let stored = self.stored.borrow();
        let positions = stored.positions.iter().map(|((group, topic, partition), offset)| Position {
            group: group.clone(),
            ..position(topic, *partition, *offset)
        });
        Ok(positions.collect())
    }
}
