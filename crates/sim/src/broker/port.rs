//! The host of a process's futures. What they ask for is left here as calls, which the process turns into events; it polls a future again
//! when it has put the reply here. A future has one call at a time.

use std::future::poll_fn;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use bytes::Bytes;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::tiering::TierRequest;
use ottla_drivers::tiering::ownership::OwnerHost;
use ottla_drivers::tiering::{Host, Job, Permit, Verdict};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::records::BucketOwnerRecord;
use ottla_tier::{Store, StoreError};

use crate::bucket::{BucketAnswer, BucketRequest};
use crate::random::Random;

/// Before one in this many synchronous steps, other things may happen.
const PAUSE_ODDS: u64 = 4;

pub(super) enum Call {
    Bucket(BucketRequest),
    Alter(TierRequest),
    AlterOwner(Option<BucketOwnerRecord>),
    Pause,
}

pub(super) enum Reply {
    Bucket(BucketAnswer),
    Altered(Result<(), ErrorCode>),
    Paused,
}

/// What passes between a future and its process.
pub(super) struct Exchange {
    pub call: Option<Call>,
    pub reply: Option<Reply>,
    pub now_ms: i64,
    pub expiry_ms: Option<i64>,
    pub steady_ms: i64,
    pub image: Arc<MetadataImage>,
    /// That of the process, while the future is being polled.
    pub verdict: Verdict,
    random: Random,
}

pub(super) struct Port(Mutex<Exchange>);

impl Port {
    pub(super) fn new(random: Random, image: Arc<MetadataImage>) -> Self {
        Self(Mutex::new(Exchange {
            call: None,
            reply: None,
            now_ms: 0,
            expiry_ms: None,
            steady_ms: 0,
            image,
            verdict: Verdict::default(),
            random,
        }))
    }

    pub(super) fn exchange(&self) -> MutexGuard<'_, Exchange> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn call(&self, call: Call) -> Reply {
        let earlier = self.exchange().call.replace(call);
        assert!(earlier.is_none(), "a future has one call at a time");
        poll_fn(|_| self.exchange().reply.take().map_or(Poll::Pending, Poll::Ready)).await
    }

    async fn ask_bucket(&self, request: BucketRequest) -> BucketAnswer {
        let Reply::Bucket(answer) = self.call(Call::Bucket(request)).await else {
            unreachable!("the bucket answers its requests")
        };
        answer
    }

    async fn ask_controller(&self, call: Call) -> Result<(), ErrorCode> {
        let Reply::Altered(outcome) = self.call(call).await else {
            unreachable!("the controller answers its requests")
        };
        outcome
    }

    async fn pause_sometimes(&self) {
        let pauses = self.exchange().random.one_in(PAUSE_ODDS);
        if pauses {
            self.call(Call::Pause).await;
        }
    }
}

impl Store for Port {
    async fn read(&self, name: &str, bytes_max: u64) -> Result<Bytes, StoreError> {
        Ok(self.ask_bucket(BucketRequest::Read(name.to_owned(), bytes_max)).await?.0)
    }

    async fn read_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        Ok(self.ask_bucket(BucketRequest::ReadRange(name.to_owned(), range)).await?.0)
    }

    async fn write(&self, name: &str, contents: Bytes) -> Result<(), StoreError> {
        self.permit().check_write(name)?;
        self.ask_bucket(BucketRequest::Write(name.to_owned(), contents)).await.map(drop)
    }

    async fn files(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        Ok(self.ask_bucket(BucketRequest::Files(directory.to_owned())).await?.1)
    }

    async fn directories(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        Ok(self.ask_bucket(BucketRequest::Directories(directory.to_owned())).await?.1)
    }

    async fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        self.permit().check_delete()?;
        self.ask_bucket(BucketRequest::Delete(names.to_vec())).await.map(drop)
    }
}

impl Host for Port {
    type Store = Self;

    fn store(&self) -> &Self {
        self
    }

    fn permit(&self) -> Permit {
        let exchange = self.exchange();
        exchange.verdict.permit(exchange.steady_ms)
    }

    fn now_ms(&self) -> i64 {
        self.exchange().now_ms
    }

    fn expiry_ms(&self) -> Option<i64> {
        self.exchange().expiry_ms
    }

    fn nonce(&self) -> i64 {
        self.exchange().random.next().cast_signed()
    }

    fn warn(&self, _: &Job, _: &str) {}

    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        self.pause_sometimes().await;
        work()
    }

    async fn pace(&self, _: usize) {
        self.pause_sometimes().await;
    }

    async fn alter(&self, request: TierRequest) -> Result<(), ErrorCode> {
        self.ask_controller(Call::Alter(request)).await
    }
}

impl OwnerHost for Port {
    fn image(&self) -> Arc<MetadataImage> {
        self.exchange().image.clone()
    }

    fn steady_ms(&self) -> i64 {
        self.exchange().steady_ms
    }

    /// One request, since all kinds fail alike here.
    async fn probe(&self) -> Result<(), String> {
        self.files("probe").await.map(drop).map_err(|error| error.to_string())
    }

    async fn alter_owner(&self, next: Option<BucketOwnerRecord>) -> Result<(), ErrorCode> {
        self.ask_controller(Call::AlterOwner(next)).await
    }

    fn publish(&self, verdict: Verdict) {
        self.exchange().verdict = verdict;
    }
}
