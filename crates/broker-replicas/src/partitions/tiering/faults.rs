//! Makes requests to the bucket fail or hang, for tests.

use ottla_broker_clients::metrics::tiering::Operation;
use ottla_tier::StoreError;
use tokio::sync::watch;

#[derive(Clone, Copy, Default)]
enum Fault {
    #[default]
    None,
    Fails(&'static [Operation]),
    Hangs(&'static [Operation]),
}

/// What happens to requests before they reach the bucket.
#[derive(Default)]
pub struct BucketFaults(watch::Sender<Fault>);

impl BucketFaults {
    pub fn fail(&self, operations: &'static [Operation]) {
        self.0.send_replace(Fault::Fails(operations));
    }

    /// Until the next fault is set, or none.
    pub fn hang(&self, operations: &'static [Operation]) {
        self.0.send_replace(Fault::Hangs(operations));
    }

    pub fn heal(&self) {
        self.0.send_replace(Fault::None);
    }

    pub async fn before<T>(
        &self,
        operation: Operation,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let goes_on = |fault: &Fault| !matches!(fault, Fault::Hangs(all) if all.contains(&operation));
        let fault = *self.0.subscribe().wait_for(goes_on).await.expect("the sender is alive");
        if matches!(fault, Fault::Fails(all) if all.contains(&operation)) {
            return Err(StoreError::Failed("the bucket is out of order".to_owned()));
        }
        request.await
    }
}
