//! The objects of the relay: uploads those of `ottla_partition::relay::gatherer`, has other brokers download them, and sweeps the bucket.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_drivers::relay_sweep::{RelaySweep, object_name};
use ottla_partition::relay::cache::{self, ObjectCache, has_references};
use ottla_partition::relay::gatherer::{Gatherer, Upload};
use ottla_protocol::generated::fetch::FetchResponse;
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_tier::at_once;

use super::Process;
use super::shard::Asker;
use crate::bucket::{self, BucketAnswer, BucketRequest};
use crate::env::Env;
use crate::message::{Address, ClientAnswer, ClientRequest, Correlation, Message, Timer};
use crate::relay::{RELAY_FOLDER, RelayConfig};

/// The time for the upload and the downloads of an object together. Like the real one, it is well below the timeouts of clients.
const DEADLINE_US: u64 = 400_000;
/// Until all is healed, the cache loses its objects before one in this many uses.
const EVICTION_ODDS: u64 = 40;

pub(super) struct Objects {
    pub(super) gatherer: RefCell<Gatherer>,
    /// The time of the gatherer for which a timer is running.
    due_ms: Option<i64>,
    /// By the number of the request to the bucket, which the requests to the receivers repeat.
    uploads: BTreeMap<Correlation, PendingUpload>,
    downloads: BTreeMap<Correlation, (Asker, Uuid)>,
    cache: ObjectCache,
    cache_bytes_max: usize,
    sweep: RelaySweep,
}

struct PendingUpload {
    upload: Upload,
    /// Whether each receiver that has responded has loaded the object; `None` until it is in the bucket.
    loaded: Option<BTreeMap<BrokerId, bool>>,
}

impl Objects {
    pub(super) fn new(me: BrokerId, life: u64, config: RelayConfig) -> Self {
        let nonce = u64::from(me.0.cast_unsigned()) << 32 | life;
        let gatherer = Gatherer::new(me, config.linger_ms, config.bytes_max, nonce);
        Self {
            gatherer: RefCell::new(gatherer.with_discount(config.discount)),
            due_ms: None,
            uploads: BTreeMap::new(),
            downloads: BTreeMap::new(),
            cache: ObjectCache::default(),
            cache_bytes_max: 2 * config.bytes_max,
            sweep: RelaySweep::default(),
        }
    }

    /// The cache, which may just have lost everything.
    pub(super) fn cache(&mut self, env: &mut Env) -> &ObjectCache {
        if !env.is_healed && env.random.one_in(EVICTION_ODDS) {
            self.cache = ObjectCache::default();
        }
        &self.cache
    }

    /// A leader's response with batches instead of references; `None` if it has no references.
    pub(super) fn resolve(&mut self, env: &mut Env, response: &FetchResponse) -> Option<FetchResponse> {
        let mut resolved = has_references(response).then(|| response.clone())?;
        let objects = self.cache(env);
        cache::resolve(&mut resolved, |id| objects.get(id));
        env.trace.count(match has_references(&resolved) {
            true => "fetched references without their object",
            false => "fetched references",
        });
        Some(resolved)
    }

    fn keep(&mut self, id: Uuid, contents: Bytes, now_ms: i64) -> bool {
        self.cache.expire(now_ms);
        self.cache.insert(id, contents, self.cache_bytes_max, now_ms)
    }
}

impl Process {
    /// Begins the uploads that are due, and starts a timer for the next one.
    pub(super) fn begin_uploads(&mut self, env: &mut Env) {
        let now_ms = self.steady_ms(env);
        for upload in self.objects.gatherer.get_mut().take_uploads(now_ms) {
            let (call, name) = (env.correlation(), object_name(RELAY_FOLDER, self.id, upload.object.id()));
            env.trace.count(if upload.is_probe { "probes of the relay" } else { "relayed objects" });
            let request = BucketRequest::Write(name, upload.contents.clone());
            bucket::send(env, (self.address(), self.life), call, request);
            self.wait(env, DEADLINE_US, Timer::UploadLate(call));
            self.objects.uploads.insert(call, PendingUpload { upload, loaded: None });
        }
        let due_ms = self.objects.gatherer.get_mut().due_ms();
        if std::mem::replace(&mut self.objects.due_ms, due_ms) != due_ms
            && let Some(due_ms) = due_ms
        {
            self.wait(env, (due_ms - now_ms).unsigned_abs() * 1000, Timer::Linger);
        }
    }

    /// Handles the bucket's response, if the request was an upload or a download of the relay.
    pub(super) fn handle_stored_object(&mut self, env: &mut Env, call: Correlation, answer: &BucketAnswer) {
        let (me, now_ms) = (self.address(), self.steady_ms(env));
        if let Some(((to, correlation), id)) = self.objects.downloads.remove(&call) {
            let is_loaded = answer.as_ref().is_ok_and(|(it, _)| self.objects.keep(id, it.clone(), now_ms));
            env.send(me, to, Message::Answer(correlation, ClientAnswer::Loaded(is_loaded)));
        } else if let Some(PendingUpload { upload, loaded }) = self.objects.uploads.get_mut(&call) {
            *loaded = answer.is_ok().then(BTreeMap::new);
            if answer.is_err() || upload.receivers.is_empty() {
                return self.finish_upload(env, call);
            }
            for id in &upload.receivers {
                let request = ClientRequest::LoadObject(upload.object.id());
                env.send(me, id.0.cast_unsigned(), Message::Ask(call, request));
            }
        }
    }

    pub(super) fn load_object(&mut self, env: &mut Env, asker: Asker, id: Uuid) {
        let (call, name) =
            (env.correlation(), object_name(RELAY_FOLDER, BrokerId(asker.0.cast_signed()), id));
        bucket::send(env, (self.address(), self.life), call, BucketRequest::Read(name, u64::MAX));
        self.objects.downloads.insert(call, (asker, id));
    }

    pub(super) fn handle_loaded(
        &mut self,
        env: &mut Env,
        (from, call): (Address, Correlation),
        is_loaded: bool,
    ) {
        let Some(PendingUpload { upload, loaded: Some(loaded) }) = self.objects.uploads.get_mut(&call) else {
            return;
        };
        loaded.insert(BrokerId(from.cast_signed()), is_loaded);
        if loaded.len() == upload.receivers.len() {
            self.finish_upload(env, call);
        }
    }

    /// Settles an object, unless that has been done.
    pub(super) fn finish_upload(&mut self, env: &mut Env, call: Correlation) {
        let Some(PendingUpload { upload, loaded }) = self.objects.uploads.remove(&call) else { return };
        if self.objects.uploads.range(..call).next().is_some() {
            env.trace.count("uploads out of turn");
        }
        let (id, now_ms) = (upload.object.id(), self.steady_ms(env));
        let holders: Option<BTreeSet<_>> = loaded.map(|loaded| {
            let is_kept = upload.is_needed_here && self.objects.keep(id, upload.contents.clone(), now_ms);
            let all = loaded.into_iter().chain([(self.id, is_kept)]);
            all.filter_map(|(broker, has_it)| has_it.then_some(broker)).collect()
        });
        env.trace.tell(|| format!("broker {} settles the object {id} with {holders:?}", self.id));
        self.objects.gatherer.get_mut().finish(&upload, holders, now_ms);
    }

    /// The sweep takes no time, and does not run while the bucket fails.
    pub(super) fn sweep_objects(&mut self, env: &Env) {
        if self.config.relay.is_some() && env.bucket.outage.is_none() {
            let swept = at_once(self.objects.sweep.run(&env.bucket.relay, RELAY_FOLDER, |id| id == self.id));
            swept.expect("a store in memory does not fail");
        }
    }
}
