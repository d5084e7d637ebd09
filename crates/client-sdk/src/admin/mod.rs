//! Administration of a cluster.

mod acls;
mod configs;
mod directories;
mod explain;
pub(crate) mod explain_broker;
mod faults;
pub(crate) mod findings;
pub(crate) mod group_types;
mod groups;
mod nodes;
mod operations;
mod quorum;
mod quotas;
mod registry;
mod replicas;
mod share_offsets;
mod tiers;
mod topics;
mod transactions;
mod users;

pub use acls::{Acl, AclFilter};
pub use configs::{ConfigChange, ConfigEntry, ConfigSource, ConfigSynonym, Resource};
pub use directories::FutureReplica;
pub use explain::{GroupEvent, GroupExplanation, PartitionExplanation};
pub use explain_broker::{
    BudgetUsage, ClosedTopic, ErrorFilter, RememberedError, RemoteStorage, Report, StorageProblem,
    TopicWriter,
};
pub use faults::{Fault, FaultAction, FaultEvent, FaultRule};
pub use findings::{Cause, Finding};
pub use groups::{DescribedGroup, GroupListing, GroupMember, GroupType};
pub use nodes::{BrokerCondition, Degradation, Feature};
pub use quorum::{Quorum, QuorumNode, UnreachableNode};
pub use quotas::{Quota, QuotaEntity, QuotaKey, QuotaName};
pub use registry::RegistryResponse;
pub use replicas::{Election, EligibleReplicas, Reassignment};
pub use share_offsets::ShareOffset;
pub use tiers::{TierBucket, TierCheck, TierFlaw, TierReport};
pub use topics::{ClusterInfo, LogDirectory, NewPartitions, NewTopic};
pub use transactions::{ActiveProducer, DescribedTransaction, ListedTransaction, OpenTransaction};
pub use users::User;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_protocol::wire::Message;

use crate::client::{Client, Route};
use crate::consumer::Isolation;
use crate::current::prefer_current_broker;
use crate::error::Error;
use crate::message::{AnyJudged, AnyRequest, Judged};
use crate::offsets::{self, FoundOffset, Position, TopicPartition};
use crate::retry::Retries;
use crate::{ErrorCode, coordinator};

/// Administers a cluster; created by [`Client::admin`]. Each call is retried until the client's
/// [`call_max`](crate::ClientOptions::call_max) has passed.
///
/// ```no_run
/// # async fn example(client: ottla_client_sdk::Client) -> Result<(), ottla_client_sdk::Error> {
/// use ottla_client_sdk::NewTopic;
///
/// let admin = client.admin();
/// admin.create_topic(&NewTopic::new("greetings").partitions(3)).await?;
/// for topic in admin.list_topics().await? {
///     println!("{}: {} partitions", topic.name, topic.partitions_count());
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Admin {
    pub(crate) client: Client,
}

impl Admin {
    pub(crate) fn new(client: Client) -> Admin {
        Admin { client }
    }

    /// Looks up the offsets of positions, from the leader of each partition.
    ///
    /// # Errors
    /// [`Error::Topic`], [`Error::NoSuchPartition`], and errors that keep a leader from answering.
    pub async fn find_offsets(
        &self,
        wanted: &[(TopicPartition, Position)],
        isolation: Isolation,
    ) -> Result<BTreeMap<TopicPartition, FoundOffset>, Error> {
        offsets::find(&self.client, wanted, isolation).await
    }

    /// Sends a request to the controller, or to any broker if it is not known, until `judge` accepts the answer.
    pub(crate) async fn ask_controller<Q: Message + Sync, R: Message + Send>(
        &self,
        request: &Q,
        versions: (i16, i16),
        judge: impl Fn(&R) -> Result<(), Error> + Send,
    ) -> Result<R, Error> {
        self.ask_controller_within(&mut self.retries::<Q>(), request, versions, judge).await
    }

    async fn ask_controller_within<Q: Message + Sync, R: Message + Send>(
        &self,
        retries: &mut Retries,
        request: &Q,
        versions: (i16, i16),
        judge: impl Fn(&R) -> Result<(), Error> + Send,
    ) -> Result<R, Error> {
        let mut judged = Judged { response: R::default(), judge };
        self.exchange_with_controller(retries, request, versions, &mut judged).await?;
        Ok(judged.response)
    }

    fn exchange_with_controller<'a>(
        &'a self,
        retries: &'a mut Retries,
        request: &'a dyn AnyRequest,
        versions: (i16, i16),
        judged: &'a mut dyn AnyJudged,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            loop {
                let mut changed_nothing = false;
                let answer = retries.attempt(async {
                    let route = self.client.cluster().controller_id.map_or(Route::Any, Route::Broker);
                    self.client.exchange(route, request, versions, judged.response()).await?;
                    changed_nothing = judged.response().changed_nothing();
                    judged.judge()
                });
                match answer.await {
                    Ok(()) => return Ok(()),
                    Err(error) => {
                        // Here a missing topic is a valid answer, not a transient failure.
                        let is_final = error.code() == Some(ErrorCode::UnknownTopicOrPartition);
                        if is_final {
                            return Err(error);
                        }
                        if error.code() == Some(ErrorCode::NotController) && self.has_quorum(retries).await {
                            retries.lose_answer();
                        }
                        // The connection pauses. If that outlasts the call, the error should name the quota and not metadata.
                        let is_throttled = error.code() == Some(ErrorCode::ThrottlingQuotaExceeded);
                        let may_be_cut_off = self.client.cluster().brokers.len() > 1
                            && matches!(
                                error.code(),
                                Some(ErrorCode::NotController | ErrorCode::RequestTimedOut)
                            );
                        match changed_nothing {
                            true => retries.pause_without_effect(error).await?,
                            false => retries.pause(error).await?,
                        }
                        if may_be_cut_off {
                            // Such a broker keeps naming itself as the controller. If no other is found, it is asked again.
                            let _found =
                                tokio::time::timeout(retries.left(), prefer_current_broker(&self.client))
                                    .await;
                        }
                        if !is_throttled {
                            self.client
                                .refresh(&[], false, retries.left())
                                .await
                                .map_err(|error| retries.as_own(error))?;
                        }
                    }
                }
            }
        })
    }

    /// Like `ask_controller`, for changes that can be made only once. `done` is the error code for a change that was
    /// already made.
    async fn tell_controller<Q: Message + Sync, R: Message + Send>(
        &self,
        request: &Q,
        versions: (i16, i16),
        judge: impl Fn(&R) -> Result<(), Error> + Send,
        done: ErrorCode,
    ) -> Result<(), Error> {
        let mut retries = self.retries::<Q>();
        let answer = self.ask_controller_within(&mut retries, request, versions, judge).await;
        unless_done_before(answer, &retries, done)
    }

    /// Like `tell_controller`, for changes that a group's coordinator makes.
    async fn tell_coordinator<Q: Message + Sync, R: Message + Send>(
        &self,
        group: &str,
        request: &Q,
        versions: (i16, i16),
        judge: impl Fn(&R) -> Result<(), Error> + Send,
        done: ErrorCode,
    ) -> Result<(), Error> {
        let mut retries = coordinator::retries::<Q>(group, self.client.call_max());
        let answer =
            coordinator::ask_within(&self.client, group, &mut retries, request, versions, judge).await;
        unless_done_before(answer, &retries, done)
    }

    /// Sends a request to one broker until `judge` accepts the answer.
    async fn ask_broker<Q: Message + Sync, R: Message + Send>(
        &self,
        broker: i32,
        request: &Q,
        versions: (i16, i16),
        judge: impl Fn(&R) -> Result<(), Error> + Send,
    ) -> Result<R, Error> {
        let mut retries = self.retries::<Q>();
        loop {
            let answer = retries.attempt(async {
                let response = self.client.call(Route::Broker(broker), request, versions).await?;
                judge(&response).map(|()| response)
            });
            match answer.await {
                Ok(response) => return Ok(response),
                Err(error) => {
                    retries.pause(error).await?;
                    // The broker may restart at another address.
                    self.client
                        .refresh(&[], false, retries.left())
                        .await
                        .map_err(|error| retries.as_own(error))?;
                }
            }
        }
    }

    /// Sends a request to all online brokers until `judge` accepts each answer. If one fails, all are asked again:
    /// others may have taken over from a broker that died.
    async fn ask_brokers<Q: Message + Sync, R: Message + Send>(
        &self,
        retries: &mut Retries,
        request: &Q,
        versions: (i16, i16),
        judge: impl Fn(i32, &R) -> Result<(), Error>,
    ) -> Result<Vec<(i32, R)>, Error> {
        loop {
            let asked = retries.attempt(async {
                let mut answers = Vec::new();
                for broker in self.describe_cluster().await?.brokers {
                    let response = self.client.call(Route::Broker(broker.id), request, versions).await?;
                    judge(broker.id, &response)?;
                    answers.push((broker.id, response));
                }
                Ok(answers)
            });
            match asked.await {
                Ok(answers) => return Ok(answers),
                Err(error) => retries.pause(error).await?,
            }
        }
    }

    /// Like `ask_brokers`, for lists that coordinators keep. Waits while no broker is online, since such a list would seem to be empty.
    async fn ask_coordinators<Q: Message + Sync, R: Message + Send>(
        &self,
        request: &Q,
        versions: (i16, i16),
        judge: impl Fn(i32, &R) -> Result<(), Error> + Copy,
    ) -> Result<Vec<(i32, R)>, Error> {
        let mut retries = self.retries::<Q>();
        loop {
            let answers = self.ask_brokers(&mut retries, request, versions, judge).await?;
            if !answers.is_empty() {
                return Ok(answers);
            }
            let (what, message) = ("the cluster".to_owned(), Some("no broker is online".to_owned()));
            retries.pause(Error::Refused { what, code: ErrorCode::CoordinatorNotAvailable, message }).await?;
        }
    }

    fn retries<Q: Message>(&self) -> Retries {
        Retries::new(Q::NAME.trim_end_matches("Request"), self.client.call_max())
    }

    /// The client's `request_max` in milliseconds, for requests that contain a time limit.
    fn timeout_ms(&self) -> i32 {
        i32::try_from(self.client.request_max().min(Duration::from_secs(3600)).as_millis())
            .expect("an hour fits")
    }
}

/// A change that was already made is no error if an earlier attempt, whose answer was lost, may have made it.
fn unless_done_before<R>(answer: Result<R, Error>, retries: &Retries, done: ErrorCode) -> Result<(), Error> {
    match answer {
        Err(error) if error.code() == Some(done) && retries.has_lost_answer() => Ok(()),
        answer => answer.map(|_response| ()),
    }
}

/// Names the timeout of a request that is only validated, so that it is not mistaken for a change that may have been made.
fn as_validation_if(validate_only: bool) -> impl FnOnce(Error) -> Error {
    move |error| match error {
        Error::TimedOut { after, last, .. } if validate_only => {
            Error::TimedOut { what: "the validation".to_owned(), after, last }
        }
        other => other,
    }
}
