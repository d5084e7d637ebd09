//! The bucket as a broker uses it: every request is counted, and changes need a permit.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ottla_broker_clients::metrics::Metrics;
use ottla_broker_clients::metrics::tiering::Operation;
use ottla_bucket::Place;
use ottla_drivers::tiering::{Permit, Verdict};
use ottla_tier::{OwnerMark, Store, StoreError};
use tokio::sync::watch;

pub struct CountedStore {
    place: Place,
    metrics: Arc<Metrics>,
    /// Its receivers are woken when the permit changes.
    pub(super) verdict: watch::Sender<Verdict>,
    began: Instant,
    #[cfg(any(test, feature = "testing"))]
    pub faults: super::faults::BucketFaults,
}

impl CountedStore {
    pub(super) fn new(place: Place, metrics: Arc<Metrics>) -> Self {
        Self {
            place,
            metrics,
            verdict: watch::Sender::default(),
            began: Instant::now(),
            #[cfg(any(test, feature = "testing"))]
            faults: super::faults::BucketFaults::default(),
        }
    }

    pub fn place(&self) -> &Place {
        &self.place
    }

    pub fn permit(&self) -> Permit {
        self.verdict.borrow().permit(self.steady_ms())
    }

    /// The clock by which verdicts expire.
    pub(super) fn steady_ms(&self) -> i64 {
        self.began.elapsed().as_millis().try_into().unwrap_or(i64::MAX)
    }

    /// See [`Place::probe`].
    pub(super) async fn probe(&self, directory: &str, name_part: &str) -> Result<(), StoreError> {
        let probe = async { self.place.probe(directory, name_part).await.map_err(StoreError::Failed) };
        self.count(Operation::Probe, probe).await
    }

    async fn count<T>(
        &self,
        operation: Operation,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        #[cfg(any(test, feature = "testing"))]
        let request = self.faults.before(operation, request);
        let metrics = self.metrics.tiering.of(operation);
        metrics.requests.add(1);
        let answer = request.await;
        // Whether a missing file is a fault is for the caller to say.
        if let Err(StoreError::Failed(_)) = answer {
            metrics.errors.add(1);
        }
        answer
    }

    async fn count_read(
        &self,
        request: impl Future<Output = Result<Bytes, StoreError>>,
    ) -> Result<Bytes, StoreError> {
        let bytes = self.count(Operation::Read, request).await?;
        self.metrics.tiering.read_bytes.add(bytes.len() as u64);
        Ok(bytes)
    }
}

impl Store for CountedStore {
    async fn read(&self, name: &str, bytes_max: u64) -> Result<Bytes, StoreError> {
        let request = Store::read(&self.place, name, bytes_max);
        if OwnerMark::is_named(name) {
            self.count(Operation::Mark, request).await
        } else {
            self.count_read(request).await
        }
    }

    async fn read_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.count_read(Store::read_range(&self.place, name, range)).await
    }

    async fn write(&self, name: &str, contents: Bytes) -> Result<(), StoreError> {
        self.permit().check_write(name)?;
        if OwnerMark::is_named(name) {
            return self.count(Operation::Mark, Store::write(&self.place, name, contents)).await;
        }
        let size_bytes = contents.len() as u64;
        self.count(Operation::Write, Store::write(&self.place, name, contents)).await?;
        self.metrics.tiering.written_bytes.add(size_bytes);
        Ok(())
    }

    async fn files(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        self.count(Operation::List, Store::files(&self.place, directory)).await
    }

    async fn directories(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        self.count(Operation::List, Store::directories(&self.place, directory)).await
    }

    async fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        self.permit().check_delete()?;
        self.count(Operation::Delete, Store::delete(&self.place, names)).await
    }
}
