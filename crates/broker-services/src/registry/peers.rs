//! What brokers ask each other about the registry, all by CallRegistry: so they need no right but ClusterAction.

use ottla_broker_coordination::peers::Item;
use ottla_protocol::generated::call_registry::{CallRegistryRequest, CallRegistryResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::BrokerId;

use super::{SchemaRegistry, Unavailable};

pub(super) struct Question(pub CallRegistryRequest);

impl SchemaRegistry {
    /// `None` if nothing is heard, also if `broker` is replaced as the leader of `topic`'s partition meanwhile: it may hang.
    pub(super) async fn ask(
        &self,
        (topic, index): (&str, i32),
        broker: BrokerId,
        request: CallRegistryRequest,
    ) -> Result<Option<CallRegistryResponse>, Unavailable> {
        if broker.0 < 0 {
            return Err(Unavailable::NoLeader);
        }
        let mut images = self.controller.images();
        let replaced = async {
            let waited = images.wait_for(|image| {
                image
                    .topic_by_name(topic)
                    .and_then(|it| it.partition(index))
                    .is_none_or(|it| it.leader != broker)
            });
            // An error means that the broker stops.
            waited.await.is_ok()
        };
        // Cancel-safe: the answer to a question that was dropped is discarded.
        let response = tokio::select! {
            response = self.queues.ask(broker, Question(request)) => response,
            _ = replaced => None,
        };
        let Some(response) = response else { return Ok(None) };
        match ErrorCode::from_code(response.error_code).unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None => Ok(Some(response)),
            code => Err(code.into()),
        }
    }
}

impl Item for Question {
    type Request = CallRegistryRequest;
    type Response = CallRegistryResponse;
    type Outcome = Option<CallRegistryResponse>;
    const API: ApiKey = ApiKey::CallRegistry;
    const VERSION: i16 = 0;
    const PURPOSE: &'static str = "registry";

    /// Reads do not wait behind writes.
    fn connection(&self) -> i64 {
        self.0.forwarded.is_some().into()
    }

    fn size_bytes(&self) -> usize {
        self.0.path.len() + self.0.body.len()
    }

    fn shares_request_with(&self, _: &Self) -> bool {
        false
    }

    fn request(mut items: Vec<Self>) -> CallRegistryRequest {
        items.remove(0).0
    }

    fn outcomes(response: CallRegistryResponse) -> Result<Vec<Self::Outcome>, ErrorCode> {
        Ok(vec![Some(response)])
    }

    fn unanswered() -> Self::Outcome {
        None
    }
}
