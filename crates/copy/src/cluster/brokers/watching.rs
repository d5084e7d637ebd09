//! Asks single leaders for the bounds of their logs, and notices when a leader may have restarted.

use std::collections::BTreeMap;

use ottla_client_sdk::internals::{self, CollectMap as _, DedicatedConnection};
use ottla_client_sdk::{Error as ClientError, ErrorCode, Isolation, Position, Topic};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponse};

use super::{Brokers, Log, ordered};
use crate::engine::mirror::ends::Sight;
use crate::error::Error;
use crate::model::Tenure;

/// Earlier versions may create the topics that they ask for.
const METADATA_VERSIONS: (i16, i16) = (4, 12);

/// A connection to each leader that carries no requests. While it is open, the leader is the same process.
#[derive(Default)]
pub(super) struct Witnesses {
    by_broker: BTreeMap<i32, (u64, DedicatedConnection)>,
    opened: u64,
}

impl Brokers {
    /// All topics. The client's cache follows them even if their epochs have gone back, as on a cluster that was restored from old disks.
    pub(in crate::cluster) async fn list(&self) -> Result<Vec<Topic>, Error> {
        let topics = self.client.admin().list_topics().await.map_err(|error| self.failed(error))?;
        for topic in &topics {
            let Some(cached) = internals::cached_topic(&self.client, &topic.name) else { continue };
            if cached.partitions.len() > topic.partitions.len()
                || cached
                    .partitions
                    .iter()
                    .zip(&topic.partitions)
                    .any(|(old, new)| old.leader_epoch > new.leader_epoch)
            {
                internals::forget_topic(&self.client, &topic.name);
            }
        }
        Ok(topics)
    }

    pub(in crate::cluster) fn tenure(&self, log: Log<'_>) -> Option<Tenure> {
        let (leader, leader_epoch) = self.leader_of(log)?;
        Some(Tenure { leader_epoch, connection: self.witness(leader)? })
    }

    /// See [`Watched::look`](crate::engine::mirror::ends::Watched::look).
    pub(in crate::cluster) async fn look(&self, leader: i32, logs: &[Log<'_>]) -> Vec<Result<Sight, String>> {
        match self.try_look(leader, logs).await {
            Ok(sights) => sights.into_iter().map(|sight| sight.map_err(|error| error.to_string())).collect(),
            Err(error) => {
                self.distrust(leader);
                vec![Err(error.to_string()); logs.len()]
            }
        }
    }

    /// Ends the tenures of a broker after a connection to it has failed. A machine that vanishes does not close the witness.
    pub(in crate::cluster) fn distrust(&self, broker: i32) {
        self.witnesses.borrow_mut().by_broker.remove(&broker);
    }

    fn witness(&self, broker: i32) -> Option<u64> {
        let witnesses = self.witnesses.borrow();
        let (number, connection) = witnesses.by_broker.get(&broker)?;
        (!connection.needs_replacement()).then_some(*number)
    }

    async fn try_look(
        &self,
        leader: i32,
        logs: &[Log<'_>],
    ) -> Result<Vec<Result<Sight, ClientError>>, ClientError> {
        if self.witness(leader).is_none() {
            let connection = DedicatedConnection::open(&self.client, leader).await?;
            let witnesses = &mut *self.witnesses.borrow_mut();
            witnesses.opened += 1;
            witnesses.by_broker.insert(leader, (witnesses.opened, connection));
        }
        let tenures: Vec<_> = logs.iter().map(|log| self.tenure(*log)).collect();
        let ask = async |position, isolation| {
            let wanted: Vec<_> = logs.iter().map(|log| (log.place(), position)).collect();
            let answers = internals::find_offsets_once(&self.client, &wanted, isolation).await;
            let mut errors = answers.iter().filter_map(|(_, answer)| answer.as_ref().err());
            match errors.find(|error| matches!(error, ClientError::Connection { .. })) {
                Some(error) => Err(error.clone()),
                None => Ok(answers.into_iter().collect_map()),
            }
        };
        // In this order, since all three only grow.
        let mut answers = [
            ask(Position::Beginning, Isolation::Uncommitted).await?,
            ask(Position::End, Isolation::Committed).await?,
            ask(Position::End, Isolation::Uncommitted).await?,
        ];
        // The requests have only names. If the ids are still the same, they were about these topics.
        let epochs = self.leader_epochs(leader, logs).await?;
        let sights = logs.iter().zip(tenures).zip(epochs).map(|((log, tenure), epoch)| {
            let [start, stable, end] = answers.each_mut().map(|answers| {
                answers
                    .remove(&log.place())
                    .unwrap_or_else(|| Err(log.error(ErrorCode::OffsetNotAvailable, None)))
            });
            let bounds = ordered(start?.offset, stable?.offset, end?.offset);
            let tenure = tenure.filter(|it| epoch == Some(it.leader_epoch) && self.tenure(*log) == tenure);
            Ok(Sight {
                bounds,
                tenure: tenure.ok_or_else(|| log.error(ErrorCode::NotLeaderOrFollower, None))?,
            })
        });
        Ok(sights.collect())
    }

    /// The leader epoch of each log; `None` if its topic was deleted or replaced. The leader itself is asked, since another broker may hang.
    async fn leader_epochs(&self, leader: i32, logs: &[Log<'_>]) -> Result<Vec<Option<i32>>, ClientError> {
        let topics = logs
            .chunk_by(|a, b| a.topic.name == b.topic.name)
            .map(|logs| MetadataRequestTopic { name: Some(logs[0].topic.name.into()), ..Default::default() });
        let request = MetadataRequest {
            topics: Some(topics.collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let connection = self.connection(leader).await?;
        let version = connection.version::<MetadataRequest>(METADATA_VERSIONS)?;
        let response: MetadataResponse = connection.send(&request, version, &[]).await?.await?;
        self.keep_connection(leader, connection);
        let mut found = BTreeMap::new();
        for topic in &response.topics {
            for partition in &topic.partitions {
                let key = (topic.name.as_deref(), partition.partition_index);
                found.insert(key, (topic.topic_id, partition.leader_epoch));
            }
        }
        let epochs = logs.iter().map(|log| {
            let &(id, epoch) = found.get(&(Some(log.topic.name), log.index))?;
            (log.topic.id.is_zero() || id == log.topic.id).then_some(epoch)
        });
        Ok(epochs.collect())
    }
}
