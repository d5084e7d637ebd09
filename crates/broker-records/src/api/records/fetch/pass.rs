//! One pass of a fetch: reads the partitions that are due, and watches them if the request has to wait.

use std::sync::Arc;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_replicas::partitions::reading::{Awaited, LogReader, ReadPass};
use ottla_partition::read::{Divergence, Read, ReadFrom, ReadLimits};
use ottla_partition::sessions::consumer::FetchPosition;
use ottla_partition::sessions::fetch_wait::PassSummary;
use ottla_partition::wait::Waiter;
use ottla_partition::{Partition, PartitionError, PartitionKey};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch::{AbortedTransaction, PartitionData};
use ottla_protocol::ids::{BrokerId, LeaderEpoch};
use ottla_storage::log::LogSlice;

use super::lookup::Lookup;
use super::{Fetch, is_lasting, until_bucket};
use crate::api::records::replica_selector::answers_as_follower;
use crate::limits::RESPONSE_ERRORS_MAX;

/// First Fetch version of clients that know KAFKA_STORAGE_ERROR (KIP-112).
const STORAGE_ERROR_SINCE: i16 = 6;

/// What the result of a read depends on besides the partition. If it changes, idle partitions have to be read again.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Viewpoint {
    image_index: i64,
    connection_id: u64,
    groups_set_ms: u64,
    version: i16,
    is_read_committed: bool,
    is_debugging: bool,
    /// The followers to which a leader may send the client.
    candidates: Vec<BrokerId>,
}

/// A partition that is due.
pub(super) struct Due {
    /// Its number in the session.
    pub number: u32,
    pub position: FetchPosition,
    /// If this broker loses the replica after the lookup, reading it fails.
    pub replica: Result<Arc<Partition>, ErrorCode>,
}

/// A partition that was read.
pub(super) struct Part {
    pub due: Due,
    pub read: Result<Read, ErrorCode>,
    pub source: ReadFrom,
    /// The follower that the client shall read from instead.
    pub preferred: Option<BrokerId>,
    pub diverging: Option<Divergence>,
    /// Set if the records are in the bucket.
    pub awaited: Option<Box<Awaited>>,
    /// The leader's result, which replaces the error in `read`.
    pub forwarded: Option<Box<PartitionData>>,
}

/// The result of a pass.
#[derive(Default)]
pub(super) struct Pass {
    pub parts: Vec<Part>,
    pub summary: PassSummary,
    /// The client's quota allows no records now.
    pub is_withheld: bool,
    /// The partitions that are meant by [`PassSummary::lacks_acknowledged`].
    pub unsynced: Vec<Arc<Partition>>,
    /// Why partitions were refused.
    pub reasons: Vec<(PartitionKey, ErrorCode, String)>,
}

impl Pass {
    /// Makes the client look for the leader instead of resetting its offsets.
    pub(super) fn redirect_to_leader(&mut self) {
        for part in &mut self.parts {
            if part.diverging.take().is_some() || part.is_out_of_range() {
                part.read = Err(ErrorCode::NotLeaderOrFollower);
            }
        }
    }
}

impl Part {
    pub(super) fn is_out_of_range(&self) -> bool {
        matches!(self.read, Err(ErrorCode::OffsetOutOfRange))
    }
}

impl Fetch {
    /// Looks up the partitions that are due, with the current metadata and ACLs.
    pub(super) fn find_due(&mut self) -> Vec<Due> {
        let (call, image) = (&self.call, self.call.state.image());
        if let Some(renewed) = self.access.as_ref().and_then(|access| access.renewed(&image)) {
            self.access = Some(renewed);
        }
        let listener = call.connection.listener();
        let viewpoint = Viewpoint {
            image_index: image.index(),
            connection_id: call.connection.id(),
            groups_set_ms: call.connection.groups_set_ms(),
            version: call.version,
            is_read_committed: self.is_read_committed,
            is_debugging: self.is_debugging,
            candidates: self
                .selector
                .iter()
                .flat_map(|it| it.candidates(&call.state, &image, listener))
                .collect(),
        };
        let (mut lookup, partitions) =
            (Lookup::new(call, &image, self.access.as_deref()), &mut self.session.partitions);
        if let Some(before) =
            self.session.viewpoint.take().filter(|it| *it != viewpoint || call.injected.is_some())
        {
            // A leader reports its own changes. But the metadata decides whether the client may read it, and which followers serve.
            let affects_all = !viewpoint.candidates.is_empty()
                || viewpoint != Viewpoint { image_index: viewpoint.image_index, ..before };
            partitions.make_due_if(|key, _| {
                affects_all || !lookup.partition(key).is_ok_and(|replica| replica.led_since_ms().is_some())
            });
        }
        self.session.viewpoint = Some(viewpoint);
        let due = partitions.begin_pass().into_iter().map(|number| {
            let (key, known) = partitions.get(number).expect("a due partition is in the session");
            Due { number, position: known.position, replica: lookup.partition(key).cloned() }
        });
        due.collect()
    }

    /// Reads the partitions in order. Once the limits are reached, the remaining ones return no records.
    pub(super) fn read(&self, reads: &ReadPass<'_>, due: Vec<Due>) -> Pass {
        // Asked for each pass: while this request has waited, others may have used the quota.
        let allowed =
            self.call.meter.as_ref().map_or(Some(self.max_bytes), |it| it.fetch_bytes_max(self.max_bytes));
        let mut pass =
            Pass { parts: Vec::with_capacity(due.len()), is_withheld: allowed.is_none(), ..Pass::default() };
        let candidates = self.session.viewpoint.as_ref().map_or(&[][..], |viewpoint| &viewpoint.candidates);
        let (mut bytes_left, mut slices_left) =
            (allowed.unwrap_or(0), self.call.state.partitions.logs.files_of_reply_max());
        for due in due {
            let leader = due.replica.as_ref().ok().filter(|_| !candidates.is_empty());
            let preferred =
                leader.and_then(|it| it.as_leader().preferred_replica(due.position.offset, candidates));
            let limits = ReadLimits {
                max_bytes: if slices_left == 0 || preferred.is_some() {
                    0
                } else {
                    due.position.max_bytes.min(bytes_left)
                },
                at_least_one_batch: pass.summary.bytes == 0 && preferred.is_none() && !pass.is_withheld,
            };
            let mut part = self.read_part(reads, due, limits, &mut pass);
            match &part.read {
                Ok(read) => {
                    let bytes = read.slice.as_ref().map_or(0, LogSlice::len_bytes);
                    // Aborted transactions may take more room than the records that they are listed for.
                    bytes_left = bytes_left
                        .saturating_sub(bytes + read.aborted.len() * size_of::<AbortedTransaction>());
                    slices_left = slices_left.saturating_sub(usize::from(read.slice.is_some()));
                    let has_room = limits.max_bytes > bytes || limits.at_least_one_batch && bytes == 0;
                    if read.lacks_acknowledged && has_room {
                        pass.unsynced.extend(part.due.replica.iter().cloned());
                    }
                    part.preferred = preferred;
                    pass.summary.bytes += bytes;
                    pass.summary.has_more |= read.has_more;
                    pass.summary.is_urgent |= preferred.is_some() || part.diverging.is_some();
                }
                Err(code) if is_lasting(*code) => pass.summary.unreadable += 1,
                Err(_) => pass.summary.is_urgent = true,
            }
            if let Some(awaited) = &part.awaited {
                let until =
                    |since| until_bucket(&self.call.state, &self.call.connection, since, self.received);
                // The time counts from the first request that has waited, so a bucket that hangs delays other records only once.
                let overdue_until = awaited.overdue_since.map(|since| until(since.min(self.received)));
                pass.summary.overdue_until = pass.summary.overdue_until.max(overdue_until);
                pass.summary.bucket_until = Some(until(self.received));
            }
            pass.parts.push(part);
        }
        pass.summary.lacks_acknowledged = !pass.unsynced.is_empty();
        pass
    }

    /// A replica is asked as the leader first, so that a leader's reads pay nothing for those of followers.
    fn read_part(&self, reads: &ReadPass<'_>, due: Due, limits: ReadLimits, pass: &mut Pass) -> Part {
        let (state, FetchPosition { offset, epoch, last_epoch, .. }) = (&*self.call.state, due.position);
        let mut source = if self.is_debugging { ReadFrom::AnyReplica } else { epoch.into() };
        let (mut diverging, mut awaited) = (None, None);
        let read = due.replica.as_ref().map_err(|code| *code).and_then(|partition| {
            let mut read_from = |source: ReadFrom| -> Result<Read, PartitionError> {
                if last_epoch > LeaderEpoch::NONE
                    && let Some((divergence, read)) =
                        partition.find_divergence(offset, last_epoch, source, now_ms())?
                {
                    // Like OFFSET_OUT_OF_RANGE, this moves the client back, which is wrong if another broker leads by now.
                    if matches!(source, ReadFrom::Leader(_)) {
                        state
                            .controller
                            .check_ends(partition)
                            .map_err(|_deposed| PartitionError::NotLeader)?;
                        pass.summary.is_leader_uncertain |= !partition.is_led_alone();
                    }
                    diverging = Some(divergence);
                    return Ok(read);
                }
                let (read, in_bucket) = self.reader(partition, source).read(reads, offset, limits)?;
                awaited = in_bucket.map(Box::new);
                Ok(read)
            };
            let read = match read_from(source) {
                Err(PartitionError::NotLeader)
                    if answers_as_follower(state, self.call.version, partition) =>
                {
                    source = ReadFrom::Follower(epoch);
                    read_from(source)
                }
                // After UNKNOWN_LEADER_EPOCH, Java would ask its preferred follower again, which may be cut off with its former leader.
                Err(PartitionError::UnknownEpoch { .. })
                    if self.selector.is_some() && partition.following().is_some() =>
                {
                    Err(PartitionError::NotLeader)
                }
                read => read,
            };
            read.map_err(|error| self.refuse(partition, &error, pass))
        });
        Part { due, read, source, preferred: None, diverging, awaited, forwarded: None }
    }

    fn refuse(&self, partition: &Partition, error: &PartitionError, pass: &mut Pass) -> ErrorCode {
        tracing::debug!(partition = %partition.key(), %error, "a fetch is refused");
        // A client that gets OFFSET_OUT_OF_RANGE resets its position. If the offset is beyond the end of this log, another broker may
        // lead by now and have given that offset to the client.
        let is_beyond =
            matches!(error, PartitionError::OffsetOutOfRange { asked, start, .. } if asked >= start);
        pass.summary.is_leader_uncertain |= is_beyond && !self.is_debugging && !partition.is_led_alone();
        if pass.reasons.len() < RESPONSE_ERRORS_MAX {
            pass.reasons.push((partition.key().clone(), error.code(), error.to_string()));
        }
        self.told_code(partition, error.code())
    }

    /// Reports why the bucket gives nothing, but only in a response without records. That has waited, so the client retries at a slow
    /// pace, and its other partitions are not disturbed.
    pub(super) fn refuse_failed_loads(&self, pass: &mut Pass) {
        for part in pass.parts.iter_mut().filter(|_| pass.summary.bytes == 0) {
            let failure = part.awaited.as_ref().and_then(|awaited| awaited.failure());
            let (Some(failure), Ok(partition)) = (failure, &part.due.replica) else { continue };
            let code = self.told_code(partition, ErrorCode::KafkaStorageError);
            part.read = Err(code);
            if pass.reasons.len() < RESPONSE_ERRORS_MAX {
                let reason =
                    format!("cannot read from the bucket: {failure}; the broker's log has the cause");
                pass.reasons.push((partition.key().clone(), code, reason));
            }
        }
    }

    /// Makes a consumer look for another leader once it has read everything in the isolated partitions.
    pub(super) fn refuse_if_isolated(&self, pass: &mut Pass) {
        let is_isolated =
            |part: &Part| part.read.is_ok() && part.due.replica.as_ref().is_ok_and(|it| it.is_isolated());
        let isolated: Vec<_> = pass.parts.iter_mut().filter(|part| is_isolated(part)).collect();
        if isolated.is_empty() || self.is_debugging {
            return;
        }
        let has_records = isolated.iter().any(|part| {
            part.awaited.is_some()
                || part.read.as_ref().is_ok_and(|read| read.slice.is_some() || read.has_more)
        });
        if self.call.state.redirects.handle_fetch(&self.call, has_records) {
            for part in isolated {
                (part.read, part.preferred) = (Err(ErrorCode::NotLeaderOrFollower), None);
            }
        }
    }

    fn told_code(&self, partition: &Partition, code: ErrorCode) -> ErrorCode {
        match code {
            // This error implies where the log ends, which may be wrong if another broker leads by now.
            ErrorCode::OffsetOutOfRange => {
                self.call.state.controller.check_ends(partition).err().unwrap_or(code)
            }
            // Old clients do not know this error and would give up. With NOT_LEADER_OR_FOLLOWER they look for the leader.
            ErrorCode::KafkaStorageError if self.call.version < STORAGE_ERROR_SINCE => {
                ErrorCode::NotLeaderOrFollower
            }
            other => other,
        }
    }

    fn reader<'a>(&self, partition: &'a Arc<Partition>, source: ReadFrom) -> LogReader<'a> {
        LogReader { partition, source, is_read_committed: self.is_read_committed }
    }

    /// Makes a partition idle if it has nothing for the client. Returns whether it is idle.
    pub(super) fn try_idle(&mut self, part: &Part) -> bool {
        let (Ok(Read { slice: None, has_more: false, .. }), Ok(partition)) = (&part.read, &part.due.replica)
        else {
            return false;
        };
        let until = self.reader(partition, part.source).until();
        self.session.id != 0
            && part.preferred.is_none()
            && part.diverging.is_none()
            && self.session.partitions.idle_at_end(part.due.number, partition, part.source, until)
    }

    /// A waiter that is registered with the readable partitions that stay due. They forget it once it is dropped.
    pub(super) fn watch(&mut self, reads: &ReadPass<'_>, pass: &Pass) -> Arc<Waiter> {
        let waiter = Waiter::new();
        for part in &pass.parts {
            let (Ok(read), Ok(partition)) = (&part.read, &part.due.replica) else { continue };
            let reader = self.reader(partition, part.source);
            if let Some(awaited) = &part.awaited {
                reader.watch_awaited(reads, awaited, &waiter);
            } else if !self.try_idle(part) {
                reader.watch(reads, part.due.position.offset, read.high_watermark, &waiter);
            }
        }
        waiter
    }
}
