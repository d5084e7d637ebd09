//! The one thread that accesses the metadata log and the vote. Requests are processed one at a time, so that a read sees earlier appends
//! only once they are on disk: entries that this node has sent to others can never be lost here.
//!
//! That is needed because the Raft library sends entries before they are on the leader's own disk, and lets a restarted sole voter continue
//! in its term. A leader that crashed in between could write another entry with the same index and term.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use openraft::EntryPayload;
use openraft::storage::IOFlushed;
use ottla_cluster::features::needs_migration;
use ottla_cluster::image::MetadataRecord;
use ottla_storage::files::Files;
use ottla_storage::log::LogError;
use ottla_storage::pacing::Pacer;
use tokio::sync::oneshot;

use super::acknowledged::Acknowledged;
use super::{Entry, EntryId, TypeConfig, Vote, from_log_entry, to_i64, to_log_entry};
use crate::entry::LogEntry;
use crate::feed::PublishedMetadata;
use crate::hard_state::{EntryPlace, HardState, HardStateError};
use crate::limits::{DESCRIPTOR_PAUSE, RECENT_BYTES_MAX, RECENT_ENTRIES_MAX, ROOM_BYTES_MIN};
use crate::metadata_log::MetadataLog;
use crate::reserve::Reserve;

/// Wall clock, in milliseconds since 1970.
pub(crate) type Clock = Arc<dyn Fn() -> i64 + Send + Sync>;
/// Called with the duration of each sync.
pub(crate) type SyncObserver = Arc<dyn Fn(Duration) + Send + Sync>;
type Done = oneshot::Sender<io::Result<()>>;

/// A request to the thread.
pub(crate) enum DiskRequest {
    /// Write the vote to disk.
    Vote(Vote, Done),
    /// Record that this node does not lead, whatever its last vote was, and refuse all later writes for this reason.
    Leave(String, Done),
    /// Write and sync entries.
    Append(Vec<Entry>, IOFlushed<TypeConfig>),
    /// Write an entry that is about to be proposed, to check whether there is space for it. With `true` it may use the reserve.
    Stage(LogEntry, bool, oneshot::Sender<Result<(), LogError>>),
    /// Remove the entry at this index and all later ones.
    TruncateTo(i64, Done),
    /// Purge all entries up to this one, which a snapshot contains.
    Purge(EntryId, Done),
    /// Read entries from the first index up to the second, exclusive. With `true`, the result may end early.
    Read(i64, i64, bool, oneshot::Sender<io::Result<Vec<Entry>>>),
    /// Check whether this many bytes can be written. With `true` the reserve may be used.
    Room(u64, bool, oneshot::Sender<bool>),
    /// Remember the committed index. It is written to disk with the next vote, change of the quorum or purge, and at the end.
    Committed(i64),
    /// Store [`LogView::acknowledged`] if it has changed.
    StoreAcknowledged,
    /// Close the log cleanly.
    Close(oneshot::Sender<Result<(), String>>),
    /// End without closing the log. The sender is dropped when nothing is written any more.
    Abandon(mpsc::Sender<()>),
}

/// State that can be read without a request to the thread.
#[derive(Debug, Default)]
pub(crate) struct LogView {
    pub(crate) vote: Option<Vote>,
    pub(crate) last: Option<EntryId>,
    pub(crate) purged: Option<EntryId>,
    /// Why nothing is written any more.
    pub(crate) fenced: Option<String>,
    /// Whether the current request has taken so long that the disk counts as hanging.
    pub(crate) is_hanging: bool,
    /// The entries that the members of the quorum are known to have had.
    pub(crate) acknowledged: Acknowledged,
    recent: RecentEntries,
}

impl LogView {
    /// The state after a start.
    pub(crate) fn new(vote: Option<Vote>, last: Option<EntryId>, purged: Option<EntryId>) -> Self {
        Self { vote, last, purged, ..Self::default() }
    }
}

/// The most recent entries, contiguous and all on disk.
#[derive(Debug, Default)]
struct RecentEntries {
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl RecentEntries {
    fn push(&mut self, entry: Entry) {
        let expected = self.entries.back().map(|last| last.log_id.index + 1);
        if expected.is_some_and(|expected| expected != entry.log_id.index) {
            self.clear();
        }
        self.bytes += size_bytes(&entry);
        self.entries.push_back(entry);
        while self.entries.len() > 1
            && (self.entries.len() > RECENT_ENTRIES_MAX || self.bytes > RECENT_BYTES_MAX)
        {
            let oldest = self.entries.pop_front().expect("there are at least two");
            self.bytes -= size_bytes(&oldest);
        }
    }

    fn clear(&mut self) {
        *self = Self::default();
    }

    fn range(&self, from: i64, end: i64) -> Option<Vec<Entry>> {
        let first = to_i64(self.entries.front()?.log_id.index);
        let from = usize::try_from(from.checked_sub(first)?).ok()?;
        let end = usize::try_from(end - first).ok().filter(|end| *end <= self.entries.len())?;
        Some(self.entries.range(from..end).cloned().collect())
    }
}

/// Total size of an entry's records.
pub(crate) fn size_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(change) => change.records.iter().map(bytes::Bytes::len).sum(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

/// The state owned by the thread: the metadata log, the vote, and the reserved space.
pub(crate) struct Disk {
    pub(crate) files: Arc<dyn Files>,
    pub(crate) dir: PathBuf,
    pub(crate) log: MetadataLog,
    pub(crate) hard_state: HardState,
    pub(crate) reserve: Reserve,
    pub(crate) clock: Clock,
    pub(crate) synced: SyncObserver,
    /// The pacer of the device, which log directories may share.
    pub(crate) pacer: Arc<Pacer>,
    pub(crate) view: Arc<Mutex<LogView>>,
    /// An entry that was written after the end of the log, but is not appended yet.
    pub(crate) staged: Option<LogEntry>,
    /// What was last written of [`LogView::acknowledged`].
    pub(crate) stored_acknowledged: Acknowledged,
    /// The applied metadata, which determines the formats that may be written and the size of the reserve.
    pub(crate) published: Arc<PublishedMetadata>,
}

/// Starts to serve requests to a disk. Also returns its thread, if it has one.
pub(crate) type StartDisk = fn(Disk) -> io::Result<(DiskHandle, Option<JoinHandle<()>>)>;

/// The handle for requests to the thread.
#[derive(Clone)]
pub(crate) struct DiskHandle {
    requests: RequestSender,
    view: Arc<Mutex<LogView>>,
    /// Counts the beginnings and ends of requests: odd while one is being processed.
    turns: Arc<AtomicU64>,
}

/// Interval between checks for a hanging disk.
const HANG_CHECK: Duration = Duration::from_secs(1);

/// The destination of requests.
#[derive(Clone)]
enum RequestSender {
    /// A separate thread.
    Thread(mpsc::Sender<DiskRequest>),
    /// Requests are processed synchronously on the sender's thread: in simulated time nothing may wait for a real thread. `None` after
    /// the log was closed.
    #[cfg(test)]
    AtOnce(Arc<Mutex<Option<Disk>>>),
    /// A task that lets simulated time pass for syncs.
    #[cfg(test)]
    Slow(tokio::sync::mpsc::UnboundedSender<DiskRequest>),
}

impl DiskHandle {
    /// Starts the thread, which ends after [`DiskRequest::Close`] or when the last handle is dropped.
    pub(crate) fn spawn(disk: Disk) -> io::Result<(Self, Option<JoinHandle<()>>)> {
        let (sender, requests) = mpsc::channel();
        let (view, turns) = (disk.view.clone(), Arc::new(AtomicU64::new(0)));
        let counted = turns.clone();
        let run = move || disk.run(&requests, &counted);
        let thread = std::thread::Builder::new().name("metadata-disk".to_owned()).spawn(run)?;
        Ok((Self { requests: RequestSender::Thread(sender), view, turns }, Some(thread)))
    }

    /// Serves requests without a thread.
    #[cfg(test)]
    pub(crate) fn at_once(disk: Disk) -> io::Result<(Self, Option<JoinHandle<()>>)> {
        let (view, turns) = (disk.view.clone(), Arc::default());
        Ok((Self { requests: RequestSender::AtOnce(Arc::new(Mutex::new(Some(disk)))), view, turns }, None))
    }

    /// Serves requests in simulated time, with syncs of this duration.
    #[cfg(test)]
    pub(crate) fn slow<const SYNC_MS: u64>(mut disk: Disk) -> io::Result<(Self, Option<JoinHandle<()>>)> {
        let (view, turns) = (disk.view.clone(), Arc::default());
        let (sender, mut requests) = tokio::sync::mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Some(request) = requests.recv().await {
                let syncs = 2 * u64::from(matches!(request, DiskRequest::Vote(..)))
                    + u64::from(matches!(request, DiskRequest::Append(..)));
                tokio::time::sleep(Duration::from_millis(syncs * SYNC_MS)).await;
                if !disk.execute(request) {
                    return;
                }
            }
        });
        Ok((Self { requests: RequestSender::Slow(sender), view, turns }, None))
    }

    /// State that can be read without a request. The lock is only held briefly.
    pub(crate) fn view(&self) -> std::sync::MutexGuard<'_, LogView> {
        self.view.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Completes when one request takes longer than `limit`. Only time in which this task runs is counted, since the
    /// disk is not to blame when the whole process is stalled. Cancel-safe.
    pub(crate) async fn hangs(&self, limit: Duration) {
        let (mut seen, mut waited) = (0, Duration::ZERO);
        while waited < limit {
            tokio::time::sleep(HANG_CHECK).await;
            let now = self.turns.load(Ordering::Relaxed);
            waited = if now == seen && now % 2 == 1 { waited + HANG_CHECK } else { Duration::ZERO };
            seen = now;
        }
    }

    /// Completes when the request that is being processed now has finished. Cancel-safe.
    pub(crate) async fn responds(&self) {
        let seen = self.turns.load(Ordering::Relaxed);
        while seen % 2 == 1 && self.turns.load(Ordering::Relaxed) == seen {
            tokio::time::sleep(HANG_CHECK).await;
        }
    }

    /// Ends the thread without closing the log. Blocks until nothing is written any more.
    pub(crate) fn abandon(&self) {
        let (ends, ended) = mpsc::channel();
        // Both fail when the thread has ended, which is the aim.
        self.send(DiskRequest::Abandon(ends)).ok();
        ended.recv().ok();
    }

    /// Sends a request without waiting for an answer.
    pub(crate) fn send(&self, request: DiskRequest) -> io::Result<()> {
        match &self.requests {
            RequestSender::Thread(requests) => requests.send(request).map_err(|_| ended()),
            #[cfg(test)]
            RequestSender::Slow(requests) => requests.send(request).map_err(|_| ended()),
            #[cfg(test)]
            RequestSender::AtOnce(disk) => {
                let mut disk = disk.lock().unwrap_or_else(PoisonError::into_inner);
                if !disk.as_mut().ok_or_else(ended)?.execute(request) {
                    *disk = None;
                }
                Ok(())
            }
        }
    }

    /// Sends a request and waits for its answer.
    pub(crate) async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> DiskRequest,
    ) -> io::Result<T> {
        let (reply, answer) = oneshot::channel();
        self.send(request(reply))?;
        answer.await.map_err(|_| ended())
    }

    /// Contiguous entries from `from` up to `end`, exclusive; with `some` the result may end early.
    pub(crate) async fn read(&self, from: i64, end: i64, some: bool) -> io::Result<Vec<Entry>> {
        if from >= end {
            return Ok(Vec::new());
        }
        let recent = self.view().recent.range(from, end);
        match recent {
            Some(entries) => Ok(entries),
            None => self.ask(|reply| DiskRequest::Read(from, end, some, reply)).await?,
        }
    }
}

/// Retries an operation while the process has no file descriptor left for it. That is no fault of the disk, connections release
/// descriptors when they end, and a node that cannot write its vote drops out of the quorum. A long wait is handled like a
/// disk that hangs.
fn retry_while_out_of_files<T, E>(
    mut act: impl FnMut() -> Result<T, E>,
    is_out_of_files: fn(&E) -> bool,
) -> Result<T, E> {
    let mut has_warned = false;
    loop {
        match act() {
            Err(error) if is_out_of_files(&error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(
                        "cannot write the metadata log, because too many files are open; retrying. Raise the limit (ulimit -Hn)"
                    );
                }
                std::thread::sleep(DESCRIPTOR_PAUSE);
            }
            outcome => return outcome,
        }
    }
}

fn ended() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the metadata log is closed")
}

impl Disk {
    fn run(mut self, requests: &mpsc::Receiver<DiskRequest>, turns: &AtomicU64) {
        self.hold_reserve(&[]);
        while let Ok(request) = requests.recv() {
            turns.fetch_add(1, Ordering::Relaxed);
            let goes_on = self.execute(request);
            turns.fetch_add(1, Ordering::Relaxed);
            if !goes_on {
                return;
            }
        }
    }

    /// Processes one request; false after the last one.
    fn execute(&mut self, request: DiskRequest) -> bool {
        // It does not matter below if nobody waits for an answer any more.
        match request {
            DiskRequest::Vote(vote, done) => drop(done.send(self.vote(vote))),
            DiskRequest::Leave(why, done) => drop(done.send(self.leave(why))),
            DiskRequest::Append(entries, flushed) => flushed.io_completed(self.append(entries)),
            DiskRequest::Stage(entry, frees_space, reply) => drop(reply.send(self.stage(entry, frees_space))),
            DiskRequest::TruncateTo(index, done) => drop(done.send(self.truncate_to(index))),
            DiskRequest::Purge(upto, done) => drop(done.send(self.purge(upto))),
            DiskRequest::Read(from, end, some, reply) => drop(reply.send(self.read(from, end, some))),
            DiskRequest::Room(bytes, use_reserve, reply) => {
                _ = reply.send(self.has_room(bytes, use_reserve));
            }
            DiskRequest::Committed(index) => {
                self.hard_state.committed = self.hard_state.committed.max(index);
            }
            DiskRequest::StoreAcknowledged => self.store_acknowledged(false),
            DiskRequest::Close(reply) => {
                let closed = self.close().map_err(|error| error.to_string());
                drop(reply.send(closed));
                return false;
            }
            DiskRequest::Abandon(_ended) => return false,
        }
        true
    }

    fn view(&self) -> std::sync::MutexGuard<'_, LogView> {
        self.view.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Refuses everything after a failed write: the state on disk is unknown then.
    fn check(&self) -> io::Result<()> {
        match &self.view().fenced {
            Some(why) => Err(io::Error::other(why.clone())),
            None => Ok(()),
        }
    }

    fn fence(&self, why: &dyn std::fmt::Display) -> io::Error {
        let why = why.to_string();
        tracing::error!(error = %why, "cannot write the metadata log: this coordinator refuses changes until it is restarted");
        self.view().fenced = Some(why.clone());
        io::Error::other(why)
    }

    fn vote(&mut self, vote: Vote) -> io::Result<()> {
        self.check()?;
        let voted = vote.leader_id.voted_for;
        self.hard_state.term = vote.leader_id.term;
        self.hard_state.voted_id = voted.id;
        self.hard_state.voted_directory_id = voted.directory_id.to_string();
        self.hard_state.vote_granted = Some(vote.committed);
        self.write_hard_state()?;
        self.view().vote = Some(vote);
        Ok(())
    }

    /// Records that this node does not lead. Otherwise it would continue to lead after a restart, and follow nobody. All later writes are
    /// refused, even if this one fails.
    fn leave(&mut self, why: String) -> io::Result<()> {
        let vote = self.view().vote;
        let left = vote.map_or(Ok(()), |vote| self.vote(Vote { committed: false, ..vote }));
        self.view().fenced = Some(why);
        left
    }

    /// Uses the reserve if the disk is full: a node that cannot write its vote drops out of the quorum.
    fn write_hard_state(&mut self) -> io::Result<()> {
        let write = |disk: &Self| {
            let write = || disk.hard_state.write(&disk.files, &disk.dir);
            retry_while_out_of_files(write, HardStateError::is_out_of_files)
        };
        let mut written = write(self);
        while written.is_err() && self.reserve.release() {
            written = write(self);
        }
        written.map_err(|error| self.fence(&error))
    }

    fn append(&mut self, entries: Vec<Entry>) -> io::Result<()> {
        self.check()?;
        let vote = self.view().vote;
        for entry in &entries {
            let entry = to_log_entry(entry, vote.as_ref()).map_err(|error| self.fence(&error))?;
            self.append_one(entry)?;
        }
        let began = Instant::now();
        retry_while_out_of_files(|| self.log.sync(), LogError::is_out_of_files)
            .map_err(|error| self.fence(&error))?;
        (self.synced)(began.elapsed());
        self.pacer.note_urgent(entries.iter().map(size_bytes).sum::<usize>() as u64, began.elapsed());
        if entries.iter().any(|entry| matches!(entry.payload, EntryPayload::Membership(_))) {
            // This also stores the committed index. The address at which this node listens may be a setting in the metadata. After a
            // restart the node has to find it without the others, which connect to that address.
            self.write_hard_state()?;
        }
        self.hold_reserve(&entries);
        let mut view = self.view();
        if let Some(last) = entries.last() {
            view.last = Some(last.log_id);
        }
        for entry in entries {
            view.recent.push(entry);
        }
        Ok(())
    }

    fn append_one(&mut self, entry: LogEntry) -> io::Result<()> {
        if self.staged.as_ref() == Some(&entry) {
            self.staged = None;
            return Ok(());
        }
        self.unstage()?;
        // The entry counts as appended already, so that it may use the reserve, too.
        self.write(&entry, true).map_err(|error| self.fence(&error))
    }

    /// Writes an entry without syncing it. After `NoSpace` nothing has changed.
    fn write(&mut self, entry: &LogEntry, use_reserve: bool) -> Result<(), LogError> {
        let now_ms = (self.clock)();
        let unwritable = |error: crate::entry::EntryError| LogError::InvalidAppend(error.to_string());
        let (header, payload) = entry.encode(now_ms).map_err(unwritable)?;
        let mut append = || self.log.append(&header, &payload, now_ms);
        let mut written = retry_while_out_of_files(&mut append, LogError::is_out_of_files);
        while matches!(written, Err(LogError::NoSpace)) && use_reserve && self.reserve.release() {
            tracing::warn!("the disk is full: writing a change into the metadata log's reserved space");
            written = append();
        }
        written
    }

    /// Writes the entry that the leader is about to propose, to check whether there is space for it. If the library then appends the same
    /// entry, nothing has to be written; before any other entry it is removed.
    fn stage(&mut self, entry: LogEntry, frees_space: bool) -> Result<(), LogError> {
        if let Err(error) = self.check().and_then(|()| self.unstage()) {
            return Err(LogError::InvalidAppend(error.to_string()));
        }
        if entry.index != self.log.end() {
            // The library has appended another entry in between, and will determine the index of this one.
            return Ok(());
        }
        let written = self.write(&entry, frees_space);
        match written {
            Ok(()) => self.staged = Some(entry),
            Err(LogError::NoSpace | LogError::InvalidAppend(_)) => {}
            Err(ref error) => drop(self.fence(error)),
        }
        written
    }

    fn unstage(&mut self) -> io::Result<()> {
        let Some(entry) = self.staged.take() else { return Ok(()) };
        self.log.truncate_to(entry.index, (self.clock)()).map_err(|error| self.fence(&error))
    }

    fn truncate_to(&mut self, index: i64) -> io::Result<()> {
        self.check()?;
        self.staged = None;
        self.log.truncate_to(index, (self.clock)()).map_err(|error| self.fence(&error))?;
        let last = self.id_at(index - 1)?;
        let mut view = self.view();
        view.recent.clear();
        view.last = last.or(view.purged);
        Ok(())
    }

    fn id_at(&self, index: i64) -> io::Result<Option<EntryId>> {
        if index < self.log.start() {
            return Ok(None);
        }
        let entries = self.log.read_below(index, index + 1).map_err(io::Error::other)?;
        Ok(entries.first().map(|entry| super::entry_id(entry.term, entry.index)))
    }

    fn purge(&mut self, upto: EntryId) -> io::Result<()> {
        self.check()?;
        self.unstage()?;
        let index = to_i64(upto.index);
        let term = upto.committed_leader_id().term;
        // The purge is recorded before the log is truncated. After a crash in between, the log begins earlier than recorded, which does
        // no harm; in the opposite order there would be a gap.
        self.hard_state.purged = Some(EntryPlace { index, term });
        self.hard_state.committed = self.hard_state.committed.max(index);
        self.write_hard_state()?;
        self.log.purge_to(index + 1, (self.clock)()).map_err(|error| self.fence(&error))?;
        let mut view = self.view();
        view.purged = Some(upto);
        view.last = view.last.max(Some(upto));
        if view.recent.entries.front().is_some_and(|first| first.log_id.index <= upto.index) {
            view.recent.clear();
        }
        Ok(())
    }

    fn read(&self, from: i64, end: i64, some: bool) -> io::Result<Vec<Entry>> {
        // A staged entry does not belong to the log yet.
        let end = end.min(self.staged.as_ref().map_or(i64::MAX, |staged| staged.index));
        let mut entries = Vec::new();
        let mut next = from.max(self.log.start());
        while next < end {
            let read = self.log.read_below(next, end).map_err(io::Error::other)?;
            if read.is_empty() {
                break;
            }
            for entry in read {
                next = entry.index + 1;
                entries.push(from_log_entry(entry).map_err(io::Error::other)?);
            }
            if some {
                break;
            }
        }
        Ok(entries)
    }

    /// Whether there is space for this many bytes. If the system does not say, the write itself will show it.
    fn has_room(&self, bytes: u64, use_reserve: bool) -> bool {
        let reserve = if use_reserve { self.reserve.held_bytes() } else { 0 };
        let available = self.files.available_bytes(&self.dir);
        available.map_or(true, |available| available.saturating_add(reserve) >= bytes + ROOM_BYTES_MIN)
    }

    /// Reserves space for the committed partitions, and for those that the `appended` entries create.
    fn hold_reserve(&mut self, appended: &[Entry]) {
        let created = |entry: &Entry| match &entry.payload {
            EntryPayload::Normal(change) => {
                change.records.iter().filter(|frame| MetadataRecord::is_partition(frame)).count()
            }
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        };
        let partitions = self.published.partition_count() + appended.iter().map(created).sum::<usize>();
        if let Err(error) = self.reserve.hold(partitions) {
            tracing::warn!(%error, "cannot reserve space for deletions on a full disk");
        }
    }

    /// An error only weakens the detection of restored nodes, and does not stop this one.
    fn store_acknowledged(&mut self, is_last: bool) {
        let known = self.view().acknowledged.clone();
        let is_due =
            if is_last { known != Acknowledged::default() } else { known != self.stored_acknowledged };
        // An older program that continues with this directory would leave the file outdated.
        if !is_due || self.check().is_err() || needs_migration(&self.published.image()) {
            return;
        }
        if let Err(error) = known.write(&*self.files, &self.dir, is_last) {
            tracing::warn!(%error, "cannot store which entries of the metadata log the coordinators have acknowledged");
        }
        self.stored_acknowledged = known;
    }

    fn close(&mut self) -> io::Result<()> {
        self.check()?;
        self.store_acknowledged(true);
        self.unstage()?;
        self.log.close().map_err(|error| self.fence(&error))?;
        self.write_hard_state()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_protocol::ids::Uuid;
    use ottla_storage::files::faulty::FaultyFiles;

    use super::*;
    use crate::coordinator::{CoordinatorOptions, CoordinatorTask};
    use crate::raft::{EntryRecords, entry_id};
    use crate::startup::Role;

    /// The disk of a node that has founded a cluster.
    fn disk(files: &FaultyFiles) -> Disk {
        let (files, cluster_id) = (files.shared(), "c".to_owned());
        files.create_dir_all(Path::new("/data")).unwrap();
        let options =
            CoordinatorOptions::new(files, "/data".into(), Some(cluster_id.clone()), 1, Uuid([5; 16]));
        let (task, startup, _) = CoordinatorTask::begin(options, DiskHandle::at_once).unwrap();
        let voters = [(startup.me, startup.node())].into();
        let role = Role::Founder { cluster_id, voters };
        let (recovered, _) = startup.become_member(role, task.driver.published.clone()).unwrap();
        recovered.disk
    }

    #[test]
    fn what_lacks_a_file_descriptor_is_tried_again() {
        let mut tries = 0;
        let mut fail = |until, error: bool| {
            tries += 1;
            if tries < until { Err(error) } else { Ok(tries) }
        };
        assert_eq!(retry_while_out_of_files(|| fail(3, true), |error| *error), Ok(3));
        assert_eq!(
            retry_while_out_of_files(|| fail(9, false), |error| *error),
            Err(false),
            "another error stays"
        );
        assert_eq!(fail(0, true), Ok(5));
    }

    #[test]
    fn a_lack_of_file_descriptors_for_seconds_is_no_failure() {
        let mut failures = 0..Duration::from_secs(4).as_millis() / DESCRIPTOR_PAUSE.as_millis();
        assert_eq!(retry_while_out_of_files(|| failures.next().map_or(Ok(()), Err), |_| true), Ok(()));
    }

    #[test]
    fn the_reserve_makes_room_for_entries_alone() {
        let files = FaultyFiles::new();
        let mut disk = disk(&files);
        disk.hold_reserve(&[]);
        files.set_available_bytes(ROOM_BYTES_MIN);
        assert_eq!([true, false].map(|use_reserve| disk.has_room(1, use_reserve)), [true, false]);
    }

    #[test]
    fn who_leaves_keeps_its_last_vote_and_does_not_lead_by_it() {
        let mut disk = disk(&FaultyFiles::new());
        let mut vote = disk.view().vote.unwrap();
        vote.leader_id.term += 1;
        disk.vote(vote).unwrap();
        disk.leave("it was given up".to_owned()).unwrap();
        let state = HardState::read(&disk.files, &disk.dir).unwrap().unwrap();
        assert_eq!((state.term, state.vote_granted), (vote.leader_id.term, Some(false)));
        assert!(disk.vote(vote).is_err());
    }

    #[test]
    fn an_append_is_an_urgent_write_for_the_pacer_of_the_device() {
        let (files, pacer) = (FaultyFiles::new(), Pacer::unpaced());
        files.set_pacer(pacer.clone());
        let mut disk = disk(&files);
        let term = disk.view().vote.unwrap().leader_id.term;
        let index = disk.view().last.map_or(0, |last| to_i64(last.index) + 1);
        let payload = EntryPayload::Normal(EntryRecords { records: vec![vec![0; 100].into()] });
        disk.append(vec![Entry { log_id: entry_id(term, index), payload }]).unwrap();
        assert_eq!(pacer.usage().urgent_bytes, 100);
        assert!(pacer.usage().classes.iter().all(|class| class.bytes == 0), "it needs no permit");
    }
}
