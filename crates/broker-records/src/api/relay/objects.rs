//! The relay's requests to its bucket: uploads, downloads for LoadRelayObject, and sweeps.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use ottla_broker_coordination::peers::{Item, Peers, Queues};
use ottla_broker_replicas::partitions::Partitions;
use ottla_broker_replicas::partitions::replication::clock::steady_ms;
use ottla_bucket::Place;
use ottla_cluster::features::RELAY_FEATURE;
use ottla_cluster::zones::RelayRoute;
use ottla_drivers::relay_sweep::{RelaySweep, object_name};
use ottla_partition::relay::gatherer::{DEADLINE_MS, Gatherer, Placed, Upload};
use ottla_protocol::generated::load_relay_object::{LoadRelayObjectRequest, LoadRelayObjectResponse};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_tier::{Store as _, StoreError, checksum};
use ottla_transport::server::Reply;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::api::request::{RawRequest, decode};

const DEADLINE: Duration = Duration::from_millis(DEADLINE_MS.unsigned_abs());
/// How often the cache is expired and the metrics are updated.
const UPKEEP_MS: i64 = 1000;
/// An object is deleted between one and two of these periods after its upload.
const SWEEP_PERIOD: Duration = Duration::from_secs(60);
const NO_BUCKET: &str = "it has no bucket: set ottla.remote.storage or ottla.relay.storage";
const NO_MEMORY: &str = "its memory for relayed objects is used up: raise queued.max.request.bytes";

/// The bucket of the relay, and the objects on their way there.
pub struct Objects {
    me: BrokerId,
    store: Place,
    folder: String,
    /// A leaf, apart from the locks of its objects.
    gatherer: Mutex<Gatherer>,
    is_due_earlier: Notify,
    loads: Queues<Load>,
    /// A permit for each byte that is being downloaded.
    downloads: Semaphore,
    cache_bytes_max: usize,
    /// Whether the bucket may have objects. At the start, they may be left from before.
    needs_sweep: AtomicBool,
    partitions: Arc<Partitions>,
}

impl Objects {
    pub(super) fn start(
        partitions: &Arc<Partitions>,
        peers: &Arc<Peers>,
        cluster_id: &str,
    ) -> Option<Arc<Self>> {
        let (config, me) = (&partitions.config, BrokerId(partitions.config.node_id));
        let (store, quarter_bytes) = (config.relay_place()?.clone(), config.relay_bytes_max() / 4);
        let nonce = RandomState::new().hash_one(me);
        let objects = Arc::new(Self {
            me,
            store,
            folder: format!("{cluster_id}/relay"),
            gatherer: Mutex::new(Gatherer::new(me, config.relay.linger_ms, quarter_bytes, nonce)),
            is_due_earlier: Notify::new(),
            loads: Queues::new(peers.clone()),
            downloads: Semaphore::new(quarter_bytes),
            cache_bytes_max: 2 * quarter_bytes,
            needs_sweep: AtomicBool::new(true),
            partitions: partitions.clone(),
        });
        peers.spawn(objects.clone().run_uploads(peers.clone()));
        peers.spawn(objects.clone().run_sweeps());
        Some(objects)
    }

    /// See [`Gatherer::offer`].
    pub(crate) fn offer(&self, header: &[u8], payload: &[u8], route: &RelayRoute) -> Option<Placed> {
        let mut gatherer = self.gatherer();
        let (due_ms, placed) = (gatherer.due_ms(), gatherer.offer(header, payload, route, steady_ms()));
        if gatherer.due_ms() != due_ms {
            self.is_due_earlier.notify_one();
        }
        placed
    }

    fn gatherer(&self) -> MutexGuard<'_, Gatherer> {
        self.gatherer.lock().expect("no code panics while it holds the gatherer")
    }

    async fn run_uploads(self: Arc<Self>, peers: Arc<Peers>) {
        loop {
            let now_ms = steady_ms();
            let (uploads, due_ms, fault_ms) = {
                let mut gatherer = self.gatherer();
                (gatherer.take_uploads(now_ms), gatherer.due_ms(), gatherer.fault_ms(now_ms))
            };
            self.needs_sweep.fetch_or(self.partitions.topics.has_relayed(), Ordering::Relaxed);
            uploads.into_iter().for_each(|upload| peers.spawn(self.clone().upload(upload)));
            self.partitions.replication.objects().expire(now_ms);
            self.note_fault_time(fault_ms);
            let pause_ms = due_ms.map_or(UPKEEP_MS, |due_ms| (due_ms - now_ms).clamp(0, UPKEEP_MS));
            timeout(Duration::from_millis(pause_ms.unsigned_abs()), self.is_due_earlier.notified())
                .await
                .ok();
        }
    }

    async fn upload(self: Arc<Self>, upload: Upload) {
        let (id, deadline, metrics) =
            (upload.object.id(), Instant::now() + DEADLINE, &self.partitions.metrics.relay);
        self.needs_sweep.store(true, Ordering::Relaxed);
        metrics.writes.add(1);
        let name = object_name(&self.folder, self.me, id);
        let holders = match self.request(deadline, self.store.write(&name, upload.contents.clone())).await {
            Ok(()) => {
                metrics.written_bytes.add(upload.contents.len() as u64);
                Some(self.distribute(&upload, deadline).await)
            }
            Err(why) => {
                self.note_fault(format!("broker {} cannot upload: {why}", self.me));
                None
            }
        };
        self.gatherer().finish(&upload, holders, steady_ms());
    }

    /// Has the receivers load an object, and returns the brokers that have it.
    async fn distribute(&self, upload: &Upload, deadline: Instant) -> BTreeSet<BrokerId> {
        let request = LoadRelayObjectRequest {
            broker_id: self.me.0,
            object_id: upload.object.id(),
            size_bytes: upload.contents.len().try_into().unwrap_or(i32::MAX),
            checksum: checksum(&upload.contents).cast_signed(),
            ..Default::default()
        };
        let ask = |id: &BrokerId| (*id, self.loads.ask(*id, Load(request.clone())));
        let mut holders = BTreeSet::new();
        for (id, answer) in upload.receivers.iter().map(ask).collect::<Vec<_>>() {
            match timeout_at(deadline, answer).await.unwrap_or_else(|_| Load::unanswered()) {
                Ok(()) => holders.extend([id]),
                Err(why) => self.note_fault(format!("broker {id} cannot download: {why}")),
            }
        }
        if upload.is_needed_here && self.keep(request.object_id, upload.contents.clone()) {
            holders.insert(self.me);
        }
        holders
    }

    async fn load(&self, request: &LoadRelayObjectRequest) -> Result<(), String> {
        let size_bytes = request.size_bytes.unsigned_abs();
        let _permit = self.downloads.try_acquire_many(size_bytes).map_err(|_| NO_MEMORY)?;
        self.partitions.metrics.relay.reads.add(1);
        let name = object_name(&self.folder, BrokerId(request.broker_id), request.object_id);
        let contents =
            self.request(Instant::now() + DEADLINE, self.store.read(&name, size_bytes.into())).await?;
        if contents.len() != size_bytes as usize || checksum(&contents).cast_signed() != request.checksum {
            return Err(format!("{} has returned other contents than were uploaded", self.store));
        }
        if self.keep(request.object_id, contents) { Ok(()) } else { Err(NO_MEMORY.to_owned()) }
    }

    /// Reads a part of an object that has left the cache.
    pub(super) async fn read_range(
        &self,
        uploader: BrokerId,
        id: Uuid,
        range: Range<usize>,
    ) -> Result<Bytes, String> {
        self.partitions.metrics.relay.reads.add(1);
        let (name, range) = (object_name(&self.folder, uploader, id), range.start as u64..range.end as u64);
        self.request(Instant::now() + DEADLINE, self.store.read_range(&name, range)).await
    }

    fn keep(&self, id: Uuid, contents: Bytes) -> bool {
        self.partitions.replication.objects().insert(id, contents, self.cache_bytes_max, steady_ms())
    }

    async fn request<T>(
        &self,
        deadline: Instant,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, String> {
        let store = &self.store;
        let why = match timeout_at(deadline, request).await {
            Ok(Ok(result)) => return Ok(result),
            Ok(Err(StoreError::Failed(why))) => why,
            Ok(Err(StoreError::NotFound)) => {
                format!("{store} lacks the object: all brokers need the same bucket")
            }
            Err(_) => format!("{store} has not completed a request within {DEADLINE_MS} ms"),
        };
        self.partitions.metrics.relay.errors.add(1);
        Err(why)
    }

    fn note_fault(&self, why: String) {
        *self.partitions.metrics.relay.fault.lock().expect("no code panics while it holds the fault") =
            Some(why);
    }

    /// Publishes the duration of the current fault, and logs its beginning and its end.
    fn note_fault_time(&self, fault_ms: Option<i64>) {
        let metrics = &self.partitions.metrics.relay;
        let fault_ms = fault_ms.map_or(0, |ms| ms.max(1).unsigned_abs());
        match (metrics.fault_ms.swap(fault_ms, Ordering::Relaxed), metrics.current_fault()) {
            (0, Some((why, _))) => {
                tracing::warn!(why, "the relay has failed; sending records directly meanwhile")
            }
            (1.., None) => tracing::info!("the relay has no fault any more"),
            _ => {}
        }
    }

    async fn run_sweeps(self: Arc<Self>) {
        let (mut sweep, metrics) = (RelaySweep::default(), &self.partitions.metrics.relay);
        let mut is_failing = false;
        while self.partitions.config.rack.is_some() {
            sleep(SWEEP_PERIOD).await;
            if !self.needs_sweep.swap(false, Ordering::Relaxed) {
                continue;
            }
            // The serving broker with the lowest id also sweeps for those that do not serve.
            let image = self.partitions.image();
            let able = image.brokers().filter(|broker| broker.features.contains_key(RELAY_FEATURE));
            let serving: BTreeSet<_> =
                able.map(|it| it.id).filter(|id| image.serving_epoch(*id).is_some()).collect();
            let is_own = |id| id == self.me || serving.first() == Some(&self.me) && !serving.contains(&id);
            let swept = sweep.run(&self.store, &self.folder, is_own).await;
            metrics.lists.add(std::mem::take(&mut sweep.lists));
            metrics.deletes.add(std::mem::take(&mut sweep.deletions));
            // A cluster that has never used the relay need not have permissions for its folder.
            let has_failed =
                swept.is_err() && metrics.writes.get() + metrics.reads.get() + metrics.deletes.get() > 0;
            self.needs_sweep.fetch_or(has_failed || swept == Ok(true), Ordering::Relaxed);
            metrics.errors.add(has_failed.into());
            if let (false, true, Err(error)) =
                (std::mem::replace(&mut is_failing, has_failed), has_failed, swept)
            {
                tracing::warn!(%error, "cannot delete old objects of the relay, which hold records; retrying");
            }
        }
    }
}

/// Handles LoadRelayObject. The name of the object is built from two numbers, so it cannot lead out of the relay's folder.
pub fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    let RawRequest { state, call, connection, reader, .. } = raw;
    let request: LoadRelayObjectRequest = decode(reader, call.version)?;
    if !state.authorization.may_replicate(connection, call.key, || state.image()) {
        let error_code = ErrorCode::ClusterAuthorizationFailed.code();
        return Ok(call.reply(&LoadRelayObjectResponse { error_code, ..Default::default() }));
    }
    Ok(Reply::later(async move {
        let loaded = match &call.state.relay.objects {
            Some(objects) => objects.load(&request).await,
            None => Err(NO_BUCKET.to_owned()),
        };
        let failed = |why: String| LoadRelayObjectResponse {
            error_code: ErrorCode::KafkaStorageError.code(),
            error_message: Some(why.into()),
            ..Default::default()
        };
        call.frame(&loaded.err().map(failed).unwrap_or_default())
    }))
}

struct Load(LoadRelayObjectRequest);

impl Item for Load {
    type Request = LoadRelayObjectRequest;
    type Response = LoadRelayObjectResponse;
    type Outcome = Result<(), String>;
    const API: ApiKey = ApiKey::LoadRelayObject;
    const VERSION: i16 = 0;
    const PURPOSE: &'static str = "relay";

    fn size_bytes(&self) -> usize {
        size_of::<Self>()
    }

    fn shares_request_with(&self, _other: &Self) -> bool {
        false
    }

    fn request(mut items: Vec<Self>) -> LoadRelayObjectRequest {
        items.swap_remove(0).0
    }

    fn outcomes(response: LoadRelayObjectResponse) -> Result<Vec<Self::Outcome>, ErrorCode> {
        match (ErrorCode::from_code(response.error_code), response.error_message) {
            (Some(ErrorCode::None), _) => Ok(vec![Ok(())]),
            (_, Some(why)) => Ok(vec![Err(why.to_string())]),
            (code, None) => Err(code.unwrap_or(ErrorCode::UnknownServerError)),
        }
    }

    fn unanswered() -> Self::Outcome {
        Err("it has not responded in time, and may be down or unreachable".to_owned())
    }
}
