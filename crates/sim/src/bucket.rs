//! The buckets of tiered topics and of the relay. Their requests take time, fail before or after they take effect, hang, and land long
//! after their sender has given up or died. That of the relay also loses objects.

use std::ops::Range;

use bytes::Bytes;
use ottla_tier::{MemoryStore, Store, StoreError, at_once};

use crate::env::Env;
use crate::history::History;
use crate::message::{Address, Correlation, Timer};
use crate::relay::RELAY_FOLDER;

pub(crate) const BUCKET: Address = 201;
/// Time after which a broker gives a request up.
const DEADLINE_US: u64 = 1_200_000;
/// How long after its sending a request may still take effect.
const LATE_US: u64 = 6_000_000;
/// Until all is healed, one in this many requests fails even without an outage.
const FAILURE_ODDS: u64 = 60;
/// Until all is healed, an object of the relay is lost before one in this many downloads.
const LOSS_ODDS: u64 = 100;

#[derive(Clone, Debug)]
pub(crate) enum BucketRequest {
    Read(String, u64),
    ReadRange(String, Range<u64>),
    Write(String, Bytes),
    Files(String),
    Directories(String),
    Delete(Vec<String>),
}

/// What a request yields: the contents of a file, names, or neither.
pub(crate) type BucketAnswer = Result<(Bytes, Vec<String>), StoreError>;

/// A request on its way.
#[derive(Clone, Debug)]
pub(crate) struct Landing {
    from: Address,
    /// Whether its sender had a bucket of its own. A request of an earlier process does not land in that of the next.
    is_unshared: bool,
    request: BucketRequest,
    /// The process and the number of its call, unless it is told of a failure.
    awaited: Option<(u64, Correlation)>,
}

/// One in `odds` requests fails: those of one broker, or of all.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outage {
    pub of: Option<Address>,
    pub odds: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Bucket {
    pub shared: MemoryStore,
    /// A broker that has another bucket under the same name, like a directory on which nothing is mounted.
    pub unshared: Option<(Address, MemoryStore)>,
    pub outage: Option<Outage>,
    /// Whether another copy of the cluster owns it, so that this one must change nothing.
    pub is_foreign: bool,
    pub relay: MemoryStore,
    /// The objects of the relay at the time when the faults ended.
    pub old_objects: Vec<String>,
}

impl Bucket {
    fn seen_by(&self, broker: Address) -> &MemoryStore {
        self.unshared.as_ref().filter(|(of, _)| *of == broker).map_or(&self.shared, |(_, own)| own)
    }

    /// The shared bucket, unless only the other has this file.
    pub(crate) fn holder_of(&self, name: &str) -> &MemoryStore {
        let has = |store: &MemoryStore| store.get(name).is_some();
        let own = self.unshared.as_ref().map(|(_, own)| own);
        own.filter(|own| has(own) && !has(&self.shared)).unwrap_or(&self.shared)
    }
}

/// Sends a request of the process `life`, which gets [`Timer::Stored`] in any case.
pub(crate) fn send(env: &mut Env, (from, life): (Address, u64), call: Correlation, request: BucketRequest) {
    let outage = env.bucket.outage.filter(|outage| outage.of.is_none_or(|of| of == from));
    let fails = !env.is_healed && env.random.one_in(outage.map_or(FAILURE_ODDS, |outage| outage.odds));
    let is_slow = !env.is_healed && env.random.one_in(30);
    let takes_us = env.random.between(500, if is_slow { DEADLINE_US / 2 } else { 10_000 });
    let is_unshared = env.bucket.unshared.as_ref().is_some_and(|(of, _)| *of == from);
    if !fails {
        let landing = Landing { from, is_unshared, request, awaited: Some((life, call)) };
        return env.timer(BUCKET, 0, takes_us, Timer::Land(Box::new(landing)));
    }
    env.trace.count("bucket failures");
    env.trace.tell(|| format!("the bucket fails broker {from}: {}", request.describe()));
    let told_us = if env.random.one_in(4) { DEADLINE_US } else { takes_us };
    let failure = Err(StoreError::Failed("the bucket does not answer".to_owned()));
    env.timer(from, life, told_us, Timer::Stored(call, Box::new(failure)));
    if matches!(request, BucketRequest::Write(..) | BucketRequest::Delete(_)) && env.random.one_in(2) {
        let lands_us = if env.random.one_in(2) { takes_us / 2 } else { env.random.below(LATE_US) };
        env.trace.count("failed requests that take effect");
        env.timer(
            BUCKET,
            0,
            lands_us,
            Timer::Land(Box::new(Landing { from, is_unshared, request, awaited: None })),
        );
    }
}

/// Lets a request take effect.
pub(crate) fn land(
    env: &mut Env,
    history: &mut History,
    Landing { from, is_unshared, request, awaited }: Landing,
) {
    env.trace.tell(|| format!("the bucket serves broker {from}: {}", request.describe()));
    let is_relayed = matches!(&request, BucketRequest::Read(name, _) | BucketRequest::Write(name, _) if name.starts_with(RELAY_FOLDER));
    if is_relayed
        && let BucketRequest::Read(name, _) = &request
        && !env.is_healed
        && env.random.one_in(LOSS_ODDS)
    {
        env.trace.count("relayed objects lost");
        env.bucket.relay.remove(name);
    }
    if env.bucket.is_foreign
        && !is_relayed
        && matches!(request, BucketRequest::Write(..) | BucketRequest::Delete(_))
    {
        history.violate(
            env,
            format!("accident: broker {from} changes the bucket of another cluster: {}", request.describe()),
        );
    }
    let tiered = if is_unshared { env.bucket.seen_by(from) } else { &env.bucket.shared };
    let store = if is_relayed { &env.bucket.relay } else { tiered }.clone();
    let (contents, names) = (|contents| (contents, Vec::new()), |names| (Bytes::new(), names));
    let answer = match &request {
        BucketRequest::Read(name, bytes_max) => at_once(store.read(name, *bytes_max)).map(contents),
        BucketRequest::ReadRange(name, range) => at_once(store.read_range(name, range.clone())).map(contents),
        BucketRequest::Files(directory) => at_once(store.files(directory)).map(names),
        BucketRequest::Directories(directory) => at_once(store.directories(directory)).map(names),
        BucketRequest::Write(name, written) => {
            history.check_written(env, &store, name, written);
            at_once(store.write(name, written.clone())).map(|()| Default::default())
        }
        BucketRequest::Delete(deleted) => {
            history.check_unneeded(env, from, &store, deleted);
            at_once(store.delete(deleted)).map(|()| Default::default())
        }
    };
    let Some((life, call)) = awaited else { return };
    if let (BucketRequest::Read(name, _) | BucketRequest::Write(name, _), Ok(_)) = (&request, &answer) {
        history.has_seen(from, name);
    }
    let after_us = env.random.between(200, 2000);
    env.timer(from, life, after_us, Timer::Stored(call, Box::new(answer)));
}

/// An operator gives the broker with a bucket of its own the shared one, and copies its files there.
pub(crate) fn share_again(env: &mut Env, history: &mut History) {
    let Some((_, own)) = env.bucket.unshared.take() else { return };
    let shared = env.bucket.shared.clone();
    for name in own.names() {
        let contents = own.get(&name).expect("it was just listed");
        history.check_written(env, &shared, &name, &contents);
        shared.put(&name, contents);
    }
}

impl BucketRequest {
    /// Without the contents.
    fn describe(&self) -> String {
        match self {
            Self::Write(name, contents) => format!("Write({name:?}, {} bytes)", contents.len()),
            Self::Read(..)
            | Self::ReadRange(..)
            | Self::Files(_)
            | Self::Directories(_)
            | Self::Delete(_) => {
                format!("{self:?}")
            }
        }
    }
}
