//! What brokers ask each other about faults, all by ManageFaults, and how their copies of the rules stay the same.

use std::sync::Arc;
use std::time::Duration;

use ottla_broker_coordination::peers::Item;
use ottla_cluster::image::MetadataImage;
use ottla_protocol::field_values::fault_operation::{EVENT, STORE};
use ottla_protocol::generated::manage_faults::{FaultState, ManageFaultsRequest, ManageFaultsResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::BrokerId;
use ottla_transport::client::{Client, ClientError};
use tokio::time::timeout;

use super::book::Book;
use super::{Faults, named, off, refusal};
use crate::limits::FAULT_COPY_WAIT_MAX;

pub(super) struct Question(ManageFaultsRequest);

/// What came of sending this broker's copy to the others.
#[derive(Default)]
pub(super) struct Shared {
    off: Vec<BrokerId>,
    silent: Vec<BrokerId>,
}

impl Faults {
    /// Forwards a request. `None` if nothing is heard.
    pub async fn ask(&self, broker: BrokerId, request: ManageFaultsRequest) -> Option<ManageFaultsResponse> {
        let mut images = self.partitions.images.clone();
        let gone =
            async { images.wait_for(|image| image.broker(broker).is_none_or(|it| it.fenced)).await.is_ok() };
        // Cancel-safe: the answer to a question that was dropped is discarded.
        tokio::select! {
            response = self.queues.ask(broker, Question(ManageFaultsRequest { forwarded: true, ..request })) => response,
            _ = gone => None,
        }
    }

    /// The first attempt may meet a connection that is just being closed.
    pub(super) async fn ask_twice(
        &self,
        broker: BrokerId,
        request: &ManageFaultsRequest,
    ) -> Option<ManageFaultsResponse> {
        match self.ask(broker, request.clone()).await {
            None => self.ask(broker, request.clone()).await,
            response => response,
        }
    }

    /// The brokers that have registered before this one, the first one first.
    pub(super) fn seniors(&self) -> impl Iterator<Item = BrokerId> + use<> {
        let me = self.me;
        serving(&self.partitions.image()).into_iter().map(|(_, id)| id).take_while(move |id| *id != me)
    }

    /// Gets the rules that the other brokers have.
    pub async fn catch_up(&self) {
        if self.is_on() {
            self.share().await;
        }
    }

    pub(super) async fn follow_brokers(self: Arc<Self>) {
        let (mut images, mut known) = (self.partitions.images.clone(), Vec::new());
        while let Ok(now) =
            images.wait_for(|image| serving(image) != known).await.map(|image| serving(&image))
        {
            known = now;
            self.share().await;
        }
    }

    /// Sends this broker's copy to all others, and takes theirs where that is newer.
    pub(super) async fn share(&self) -> Shared {
        let state = Some(self.book.borrow().to_wire());
        let request = ManageFaultsRequest { operation: STORE, state, ..Default::default() };
        let mut shared = Shared::default();
        for (_, broker) in serving(&self.partitions.image()).into_iter().filter(|(_, id)| *id != self.me) {
            match timeout(FAULT_COPY_WAIT_MAX, self.ask_twice(broker, &request)).await.ok().flatten() {
                Some(response) if is_off(broker, &response) => shared.off.push(broker),
                Some(ManageFaultsResponse { state: Some(newer), .. }) => {
                    self.store(newer);
                }
                Some(response) if response.error_code == ErrorCode::None.code() => {}
                Some(_) | None => shared.silent.push(broker),
            }
        }
        shared
    }

    /// Takes another broker's copy if it is newer. Returns this broker's if that is.
    pub(super) fn store(&self, state: FaultState) -> Option<FaultState> {
        let (theirs, mut newer) = (Book::from_wire(state), None);
        self.modify(|own| {
            if theirs.version > own.version {
                *own = theirs;
            } else if theirs.version < own.version {
                newer = Some(own.to_wire());
            }
        });
        newer
    }

    /// Fails if a broker that clients may use has not stored the copy. One that takes no connections has ended.
    pub(super) async fn check_all_have_it(&self, shared: Shared) -> Result<(), Box<ManageFaultsResponse>> {
        if !shared.off.is_empty() {
            return Err(Box::new(off(&shared.off)));
        }
        let mut alive = Vec::new();
        for broker in shared.silent {
            // A broker that hangs accepts the connection, but does not confirm its identity. It has been waited for already.
            let way = self.partitions.replication.way_to(broker, Question::PURPOSE, Duration::ZERO);
            if let Some((address, options)) = way
                && let Ok(_) | Err(ClientError::Timeout(_)) = Client::connect_with(address, options).await
            {
                alive.push(broker);
            }
        }
        if alive.is_empty() {
            return Ok(());
        }
        let why = format!(
            "the rules do not reach {}: it hangs, refuses other brokers (they need ClusterAction and Alter on the cluster), or runs a version without ottla.faults.enable",
            named(&alive)
        );
        Err(Box::new(refusal(ErrorCode::BrokerNotAvailable, why)))
    }
}

/// Whether the response says that this very broker has faults off.
pub(super) fn is_off(broker: BrokerId, response: &ManageFaultsResponse) -> bool {
    response.error_code != ErrorCode::None.code() && response.error_message == off(&[broker]).error_message
}

/// The brokers that are not fenced, by their epochs.
fn serving(image: &MetadataImage) -> Vec<(i64, BrokerId)> {
    let mut brokers: Vec<_> = image.brokers().filter(|it| !it.fenced).map(|it| (it.epoch, it.id)).collect();
    brokers.sort_unstable();
    brokers
}

impl Item for Question {
    type Request = ManageFaultsRequest;
    type Response = ManageFaultsResponse;
    type Outcome = Option<ManageFaultsResponse>;
    const API: ApiKey = ApiKey::ManageFaults;
    const VERSION: i16 = 0;
    const PURPOSE: &'static str = "faults";

    /// Copies do not wait behind the changes that wait for copies, nor those behind events.
    fn connection(&self) -> i64 {
        match self.0.operation {
            STORE => 0,
            EVENT => 1,
            _ => 2,
        }
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>()
    }

    fn shares_request_with(&self, _: &Self) -> bool {
        false
    }

    fn request(mut items: Vec<Self>) -> ManageFaultsRequest {
        items.remove(0).0
    }

    fn outcomes(response: ManageFaultsResponse) -> Result<Vec<Self::Outcome>, ErrorCode> {
        Ok(vec![Some(response)])
    }

    fn unanswered() -> Self::Outcome {
        None
    }
}
