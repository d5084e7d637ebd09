//! Builds one change of a partition, as KRaft's PartitionChangeBuilder does: it takes the wanted replicas and ISR, and returns the record
//! with everything that follows from them. All rules about leaders and epochs are here.
//!
//! * While fewer than `min.insync.replicas` are in sync, nothing more is committed. So a replica that leaves the ISR then, or makes it
//!   that small by leaving, has everything that was committed. It is eligible to lead as long as it loses nothing (KIP-966).
//! * The leader stays if it may lead. Otherwise the first replica in the ISR that may lead takes over. If there is none, an eligible one
//!   does, and becomes the whole ISR.
//! * The ISR is never empty: its last member stays in it without leading. If that member may have lost records, the partition waits for
//!   an eligible replica. Only when none is eligible any more does the last member lead: the others may have lost more.
//! * If the last member has lost its log, an eligible replica takes its place in the ISR, even one that cannot lead yet.
//! * A reassignment removes no replica that has everything committed while fewer than `min.insync.replicas` such replicas would remain.
//!   The leader may have crashed and lost records without being fenced yet, so it does not help that there is one.
//! * A new leader begins a new leader epoch. So does the removal of a replica, whose late requests are thereby refused, and a change
//!   of the ISR of a relayed topic, for which clients see another leader (`ottla_cluster::zones::entry`).
//! * An unclean election is an accepted loss. So is the crash of the last replica that had all records in memory. The record then has the
//!   first leader epoch after the loss, so that followers do not object to their leader's shorter log.
//! * Of the replicas that may lead, only those with the best rank do (`reactions::routes`). A leader that cannot commit because of broken
//!   links yields to an eligible replica with a better rank.
//! * A slow replica, or one that cannot reach the leader, is kept out of the ISR for as long as that has enough other members. Until it is
//!   back, or would have left anyway, the partition needs two in-sync replicas: routing around it must not leave records with a single copy.
//! * A leader that is alive names its successor itself ([`handover`]).
//! * Every record begins a new partition epoch.

mod handover;

use ottla_cluster::image::{BrokerImage, LOST_DIRECTORY, MetadataImage, MinInsync, PartitionImage};
use ottla_cluster::limits::DEGRADED_ISR_MIN;
use ottla_cluster::planted::{Bug, planted};
use ottla_protocol::generated::records::PartitionChangeRecord;
use ottla_protocol::ids::{BrokerId, Uuid};

use super::placement::{directory, is_active};
use super::reactions::routes::{LeaderRank, Routes};
use super::reassignment::Reassignment;
pub(crate) use handover::Incumbent;

/// The leader of a partition that has none.
pub(super) const NO_LEADER: BrokerId = BrokerId(-1);
/// Value of `PartitionChangeRecord.Leader` that keeps the leader and its epoch.
const NO_LEADER_CHANGE: i32 = -2;

/// What a topic requires of its replicas.
#[derive(Clone, Copy, Debug)]
pub(super) struct TopicRequirements {
    /// `min.insync.replicas`: while fewer are in sync, others may be eligible.
    pub(super) min_insync: MinInsync,
    /// Whether a broker that stops uncleanly may lose acknowledged records (`ottla.durability=replicated`).
    pub(super) is_in_memory: bool,
    /// Whether its in-sync replicas are the entries of clients (`ottla.relay.enable`).
    pub(super) is_relayed: bool,
}

/// How a leader is elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Election {
    /// From the ISR, then from the eligible replicas, and only when the present leader may not stay.
    Clean,
    /// The first replica, if it is in the ISR; else as `Clean`.
    Preferred,
    /// The replica in the ISR that follows the leader, round the list of replicas; else as `Clean`.
    Next,
    /// The replica that the leader has named in a handover.
    Successor(BrokerId),
    /// As `Clean`, then from all other replicas, provided that one is intact: records may be lost.
    Unclean,
    /// As `Unclean`, even if all replicas are damaged or have lost their directories: everything may be lost.
    Forced,
}

/// A change under construction.
#[derive(Clone, Debug)]
pub(super) struct PartitionChange<'a> {
    image: &'a MetadataImage,
    partition: &'a PartitionImage,
    requirements: TopicRequirements,
    record: PartitionChangeRecord,
    election: Election,
    /// The replicas with their directories.
    replicas: Vec<(BrokerId, Uuid)>,
    isr: Vec<BrokerId>,
    /// Replicas that were in sync or eligible, and may have lost records.
    suspects: Vec<BrokerId>,
    /// Replicas that have lost their logs.
    lost: Vec<BrokerId>,
    /// Replicas that have left the ISR because their brokers were degraded.
    slow: Vec<BrokerId>,
    adding: Vec<BrokerId>,
    removing: Vec<BrokerId>,
    recovering: bool,
    is_leader_offline: bool,
    begins_epoch: bool,
    elects_preferred_when_moved: bool,
    /// The present leader, until the election.
    leader: BrokerId,
    /// Whether the leader stays although another replica should lead, because it has yet to hand over.
    keeps_leader: bool,
    is_handover_declined: bool,
}

impl<'a> PartitionChange<'a> {
    /// Begins with no change. `image` says which brokers may lead.
    pub(super) fn new(
        image: &'a MetadataImage,
        requirements: TopicRequirements,
        topic_id: Uuid,
        partition_id: i32,
        partition: &'a PartitionImage,
    ) -> Self {
        let directories = partition.directories.iter().copied().chain(std::iter::repeat(Uuid::ZERO));
        Self {
            image,
            partition,
            requirements,
            record: PartitionChangeRecord { topic_id, partition_id, ..PartitionChangeRecord::default() },
            election: Election::Clean,
            replicas: partition.replicas.iter().copied().zip(directories).collect(),
            isr: partition.isr.clone(),
            suspects: Vec::new(),
            lost: Vec::new(),
            slow: [&partition.degraded[..], &partition.returning].concat(),
            adding: partition.adding.clone(),
            removing: partition.removing.clone(),
            recovering: partition.recovering,
            is_leader_offline: partition.is_leader_offline,
            begins_epoch: false,
            elects_preferred_when_moved: false,
            leader: partition.leader,
            keeps_leader: false,
            is_handover_declined: false,
        }
    }

    /// The partition before the change.
    pub(super) fn partition(&self) -> &'a PartitionImage {
        self.partition
    }

    pub(super) fn set_election(&mut self, election: Election) {
        self.election = election;
    }

    pub(super) fn set_isr(&mut self, isr: Vec<BrokerId>) {
        self.isr = isr;
    }

    /// Removes a replica from the ISR. It has lost nothing, and may be eligible.
    pub(super) fn leave_isr(&mut self, id: BrokerId) {
        self.isr.retain(|member| *member != id);
    }

    /// A replica may have lost acknowledged records: it leaves the ISR and is no longer eligible. The last member of the ISR stays, but
    /// leads only when no other replica is eligible.
    pub(super) fn mark_suspect(&mut self, id: BrokerId) {
        self.leave_isr(id);
        let counts = self.partition.isr.contains(&id) || self.partition.eligible.contains(&id);
        if counts && !self.is_suspect(id) {
            self.suspects.push(id);
        }
    }

    /// The log of a replica is missing, damaged or outdated. This is [`Self::mark_suspect`], except that an eligible replica replaces the last
    /// member of an ISR.
    pub(super) fn mark_lost(&mut self, id: BrokerId) {
        self.mark_suspect(id);
        self.lost.push(id);
    }

    /// Whether the process with this registration may lose acknowledged records if it stops uncleanly.
    pub(super) fn is_in_memory(&self, broker: Option<&BrokerImage>) -> bool {
        let was_in_memory =
            broker.is_some_and(|it| it.formerly_replicated_topics.contains(&self.record.topic_id));
        (self.requirements.is_in_memory || was_in_memory) && !planted(Bug::ForgetfulReplicaEligible)
    }

    /// Notes whether a replica cannot open its log. That is kept only while it leads as the only member of the ISR.
    pub(super) fn set_log_offline(&mut self, id: BrokerId, is_offline: bool) {
        if id == self.partition.leader {
            self.is_leader_offline = is_offline;
        }
    }

    /// Sets whether the leader still has to recover from an unclean election.
    pub(super) fn set_recovering(&mut self, recovering: bool) {
        self.recovering = recovering;
    }

    /// Sets the replicas and the ISR; replicas that stay keep their directories.
    pub(super) fn set_replicas(&mut self, moved: Reassignment) {
        let known = |id: BrokerId| self.replicas.iter().find(|(known, _)| *known == id).map(|(_, dir)| *dir);
        let replicas =
            moved.replicas.iter().map(|id| (*id, known(*id).unwrap_or(directory(self.image, *id))));
        self.replicas = replicas.collect();
        self.isr = moved.isr;
        self.adding = moved.adding;
        self.removing = moved.removing;
    }

    /// The directory of a replica; all zeros when unknown.
    pub(super) fn directory(&self, id: BrokerId) -> Uuid {
        self.replicas.iter().find(|(known, _)| *known == id).map_or(Uuid::ZERO, |(_, dir)| *dir)
    }

    pub(super) fn set_directory(&mut self, id: BrokerId, directory: Uuid) {
        if let Some((_, known)) = self.replicas.iter_mut().find(|(known, _)| *known == id) {
            *known = directory;
        }
    }

    /// Begins a new leader epoch even if the leader stays.
    pub(super) fn begin_epoch(&mut self) {
        self.begins_epoch = true;
    }

    /// Makes the preferred leader take over if this change completes a reassignment.
    pub(super) fn elect_preferred_when_moved(&mut self) {
        self.elects_preferred_when_moved = true;
    }

    /// Elects the leader, and makes the ISR final.
    fn settle(&mut self) -> ElectionResult {
        self.complete_reassignment();
        if let Some(successor) = self.eligible_successor().filter(|_| !self.keeps_leader) {
            let is_for_links = self.image.degradation(self.leader).is_some_and(|it| it.cause.is_link());
            self.slow.extend(is_for_links.then_some(self.leader));
            self.isr = vec![successor];
        }
        self.fill_isr();
        let elected = self.elect();
        self.leader = elected.leader;
        if elected.unclean || (elected.leader != NO_LEADER && !self.isr.contains(&elected.leader)) {
            self.isr = vec![elected.leader];
        }
        // A replica that cannot reach the present leader may well be its best successor.
        if !self.keeps_leader || self.is_handover_declined {
            self.remove_hindering_replicas();
        }
        elected
    }

    fn finish(mut self, elected: &ElectionResult) -> PartitionChangeRecord {
        let old = self.partition;
        if elected.leader != old.leader || elected.unclean {
            self.record.leader = elected.leader.0;
        }
        self.set_slow_replicas();
        self.set_eligible(elected);
        if elected.unclean {
            self.recovering = true;
            // Replicas on lost disks are no longer waited for either: they start empty in the directories that their brokers have now.
            for (id, known) in &mut self.replicas {
                if self.image.broker(*id).is_some() && !has_directory(self.image, *id, *known) {
                    *known = directory(self.image, *id);
                }
            }
        }
        if !self.isr.is_empty() && self.isr != old.isr {
            self.record.isr = Some(numbers(&self.isr));
        }
        let loses_replica = old.replicas.iter().any(|id| !self.replicas.iter().any(|(kept, _)| kept == id));
        let changes_entries = self.requirements.is_relayed && self.record.isr.is_some();
        let wants_epoch =
            loses_replica || ((self.begins_epoch || changes_entries) && old.leader != NO_LEADER);
        if wants_epoch && self.record.leader == NO_LEADER_CHANGE {
            self.record.leader = old.leader.0;
        }
        self.set_loss_epoch(elected);
        self.set_assignment();
        if self.recovering != old.recovering {
            self.record.leader_recovery_state = i8::from(self.recovering);
        }
        let is_offline = self.is_leader_offline && elected.leader == old.leader && self.isr == [old.leader];
        self.record.leader_offline = i8::from(is_offline) - i8::from(old.is_leader_offline);
        self.record
    }

    fn routes(&self) -> Routes<'a> {
        let online = self.replicas.iter().filter(|(id, _)| self.can_lead(*id));
        let factor = self.replication_factor();
        Routes {
            online: online.filter_map(|(id, _)| Some((*id, &self.image.broker(*id)?.condition))).collect(),
            min_isr: self.requirements.min_insync.with_replicas(factor).min(factor),
        }
    }

    fn ranking(&self) -> impl Fn(BrokerId) -> LeaderRank {
        let routes = self.routes();
        move |id| routes.rank(id, &self.isr, self.image.is_cordoned(id))
    }

    /// The members that the ISR can rely on. Replicas that are being added do not count, since a cancellation removes them.
    fn lasting_members(&self) -> Vec<BrokerId> {
        self.isr.iter().copied().filter(|id| !self.adding.contains(id) && self.may_lead(*id)).collect()
    }

    fn is_kept_out(&self, id: BrokerId) -> bool {
        self.routes().is_kept_out(id, self.leader, &self.lasting_members())
            && !self.reassignment().awaits(id, self.partition.leader)
    }

    /// A leader that has just been replaced for its links leaves as well, but may return at once. Nobody has tested its link to the new
    /// leader with records, and writes must not wait for that test.
    fn remove_hindering_replicas(&mut self) {
        if self.replicas.iter().all(|(id, _)| self.image.degradation(*id).is_none()) {
            return;
        }
        let mut leaving: Vec<BrokerId> =
            self.isr.iter().copied().filter(|id| self.is_kept_out(*id)).collect();
        self.isr.retain(|id| !leaving.contains(id));
        let former = self.partition.leader;
        if former != self.leader
            && self.isr.contains(&former)
            && self.image.degradation(former).is_some_and(|it| it.cause.is_link())
            && self.routes().can_spare(former, self.leader, &self.lasting_members())
            && !self.reassignment().awaits(former, former)
        {
            self.leave_isr(former);
            leaving.push(former);
        }
        self.slow.extend(leaving);
    }

    /// The eligible replica that has to become the whole ISR: the leader has named it, or the others cannot catch up with any member of the
    /// ISR. This is what fencing the leader would do.
    fn eligible_successor(&self) -> Option<BrokerId> {
        let mut eligible = self.eligible().into_iter().filter(|id| self.can_lead(*id));
        if let Election::Successor(named) = self.election {
            return eligible.find(|id| *id == named);
        }
        let rank = self.ranking();
        let best_member = self.isr.iter().filter(|id| self.may_lead(**id)).map(|id| rank(*id)).min()?;
        let successor = eligible.min_by_key(|id| rank(*id)).filter(|_| best_member.cannot_commit)?;
        let merit = |rank: LeaderRank| (rank.cannot_commit, rank.is_degraded);
        (merit(rank(successor)) < merit(best_member)).then_some(successor)
    }

    /// The replicas that would be in the wanted ISR if no broker had been degraded. One that the ISR needs, but that is known not to reach
    /// the leader, would have been removed for its lag.
    fn slow_replicas(&self) -> impl Iterator<Item = BrokerId> {
        let would_lag = |id: BrokerId| {
            self.routes().is_cut_off(id, self.leader)
                && !self.routes().is_kept_out(id, self.leader, &self.isr)
        };
        let replicas = self.replicas.iter().map(|(id, _)| *id);
        replicas.filter(move |id| {
            self.slow.contains(id) && !self.isr.contains(id) && self.can_lead(*id) && !would_lag(*id)
        })
    }

    /// To be called when the ISR is final.
    fn set_slow_replicas(&mut self) {
        let (degraded, returning): (Vec<_>, Vec<_>) =
            self.slow_replicas().partition(|id| self.is_kept_out(*id));
        if degraded != self.partition.degraded {
            self.record.degraded_replicas = Some(numbers(&degraded));
        }
        if returning != self.partition.returning {
            self.record.returning_replicas = Some(numbers(&returning));
        }
    }

    /// The number of replicas without those being added.
    fn replication_factor(&self) -> usize {
        self.replicas.iter().filter(|(id, _)| !self.adding.contains(id)).count()
    }

    /// How many of `factor` replicas have to be in sync, as in [`PartitionImage::min_isr`].
    fn min_isr(&self, factor: usize) -> usize {
        let floor = self.slow_replicas().next().map_or(0, |_| DEGRADED_ISR_MIN);
        self.requirements.min_insync.with_replicas(factor).max(floor).min(factor)
    }

    /// Fills an ISR that would be empty: with an eligible replica that can lead, else with its last member. If that member has lost its
    /// log, an eligible replica takes precedence even if it cannot lead yet.
    fn fill_isr(&mut self) {
        if !self.isr.is_empty() {
            return;
        }
        let heirs = self.eligible();
        let last = self.partition.isr.iter().copied().find(|id| self.is_replica(*id));
        let leader = heirs.iter().copied().find(|id| self.can_lead(*id));
        let heir = leader.or(last.filter(|id| !self.lost.contains(id)));
        self.isr = heir.or(heirs.first().copied()).or(last).into_iter().collect();
    }

    /// Whether too few replicas are in sync for anything to be committed. `min.insync.replicas` is capped at the number of replicas
    /// without those being added, as in the leader.
    fn is_under_min_isr(&self) -> bool {
        self.isr.len() < self.min_isr(self.replication_factor())
    }

    /// Whether nothing can have been committed since the eligible replicas were determined: because too few are in sync now, or because
    /// the partition has had no leader since then. `min.insync.replicas` may have been lowered meanwhile.
    fn is_stalled(&self) -> bool {
        let waits = self.partition.leader == NO_LEADER && !self.partition.eligible.is_empty();
        waits || self.is_under_min_isr()
    }

    /// The replicas outside the wanted ISR that have everything committed; those that were in sync until now come first.
    fn eligible(&self) -> Vec<BrokerId> {
        if !self.is_stalled() {
            return Vec::new();
        }
        let counted = self.partition.isr.iter().chain(&self.partition.eligible).copied();
        let is_outside = |id: BrokerId| self.is_replica(id) && !self.isr.contains(&id);
        counted.filter(|id| is_outside(*id) && !self.is_suspect(*id)).collect()
    }

    /// The replicas that were eligible and may have lost some records since, but not all: the best choice for an unclean election. The
    /// last member of the ISR is one of them while the partition waits for an eligible replica.
    fn last_eligible(&self) -> Vec<BrokerId> {
        if !self.is_stalled() {
            return Vec::new();
        }
        let waits = !self.eligible().is_empty();
        let has_some = |id: BrokerId| self.is_replica(id) && self.is_suspect(id) && !self.lost.contains(&id);
        let known = self.partition.last_eligible.iter().chain(&self.suspects).copied();
        known.filter(|id| has_some(*id) && (waits || !self.isr.contains(id))).collect()
    }

    /// Whether a replica may have lost records. Once the leader takes it into the ISR, it has fetched them again.
    fn is_suspect(&self, id: BrokerId) -> bool {
        let is_back = self.isr.contains(&id) && !self.partition.isr.contains(&id);
        self.suspects.contains(&id) || (self.partition.last_eligible.contains(&id) && !is_back)
    }

    fn is_replica(&self, id: BrokerId) -> bool {
        self.replicas.iter().any(|(known, _)| *known == id)
    }

    /// Updates the eligible replicas. There are none after an unclean election, since records beyond the new leader's log do not count
    /// (KIP-704), nor where a leader has enough replicas in sync to commit more.
    fn set_eligible(&mut self, elected: &ElectionResult) {
        let is_over = elected.unclean || (elected.leader != NO_LEADER && !self.is_under_min_isr());
        let (eligible, last_eligible) =
            if is_over { (Vec::new(), Vec::new()) } else { (self.eligible(), self.last_eligible()) };
        if eligible != self.partition.eligible {
            self.record.eligible_leader_replicas = Some(numbers(&eligible));
        }
        if last_eligible != self.partition.last_eligible {
            self.record.last_known_elr = Some(numbers(&last_eligible));
        }
    }

    /// Notes an accepted loss. To be called when the record's leader is final.
    fn set_loss_epoch(&mut self, elected: &ElectionResult) {
        let old = self.partition;
        let is_last_suspect =
            matches!(self.isr[..], [id] if self.is_suspect(id)) && self.eligible().is_empty();
        // A suspect that already leads has been counted when it became the last replica.
        let is_news = !self.suspects.is_empty() || !old.eligible.is_empty();
        let is_loss = elected.unclean || (self.requirements.is_in_memory && is_last_suspect && is_news);
        if is_loss {
            let epoch = old.leader_epoch.0 + i32::from(self.record.leader != NO_LEADER_CHANGE);
            let first = epoch + i32::from(elected.leader == NO_LEADER);
            if first > old.loss_epoch.0 {
                self.record.loss_epoch = first;
            }
        }
    }

    fn set_assignment(&mut self) {
        let old = self.partition;
        let (replicas, directories): (Vec<_>, Vec<_>) = self.replicas.iter().copied().unzip();
        let zeros = old.directories.is_empty() && directories.iter().all(Uuid::is_zero);
        if directories != old.directories && !zeros {
            self.record.directories = Some(directories);
        }
        if replicas != old.replicas {
            self.record.replicas = Some(numbers(&replicas));
        }
        if self.removing != old.removing {
            self.record.removing_replicas = Some(numbers(&self.removing));
        }
        if self.adding != old.adding {
            self.record.adding_replicas = Some(numbers(&self.adding));
        }
    }

    /// Whether a replica that has everything committed is not among `staying`, and too few of those have everything.
    pub(super) fn needs_others_than(&self, staying: &[BrokerId]) -> bool {
        let complete = [self.isr.clone(), self.eligible()].concat();
        let kept = complete.iter().filter(|id| staying.contains(id)).count();
        kept < complete.len() && kept < self.min_isr(staying.len())
    }

    fn reassignment(&self) -> Reassignment {
        Reassignment {
            replicas: self.replicas.iter().map(|(id, _)| *id).collect(),
            isr: self.isr.clone(),
            adding: self.adding.clone(),
            removing: self.removing.clone(),
        }
    }

    fn complete_reassignment(&mut self) {
        // Without a leader, the last member of the ISR may have lost records that an eligible replica has. So the reassignment does not
        // end by removing that replica.
        let goes = |id: &BrokerId| self.removing.contains(id);
        if self.partition.leader == NO_LEADER && self.eligible().iter().any(goes) {
            return;
        }
        // A suspect may still have everything, as a leader does that has yielded to a longer log. It stays until enough others have.
        let complete = || self.isr.iter().copied().chain(self.eligible()).filter(|id| !goes(id)).count();
        let staying = self.replicas.iter().filter(|(id, _)| !goes(id)).count();
        if !self.removing.is_empty()
            && self.last_eligible().iter().any(goes)
            && complete() < self.min_isr(staying)
        {
            return;
        }
        // A leader that has yet to hand over stays, and so do its possible successors if all of them would be removed.
        let has_lasting_leader = || self.isr.iter().any(|id| !goes(id) && self.may_lead(*id));
        if self.keeps_leader && (goes(&self.partition.leader) || !has_lasting_leader()) {
            return;
        }
        if let Some((replicas, isr)) = self
            .reassignment()
            .completed(self.partition.leader)
            .filter(|(staying, _)| !self.needs_others_than(staying))
        {
            let (adding, removing) = (Vec::new(), Vec::new());
            self.set_replicas(Reassignment { replicas, isr, adding, removing });
            if self.elects_preferred_when_moved {
                self.election = Election::Preferred;
            }
        }
    }

    fn elect(&self) -> ElectionResult {
        let clean = |leader| ElectionResult { leader, unclean: false };
        if self.keeps_leader {
            return clean(self.partition.leader);
        }
        let replicas = || self.replicas.iter().map(|(id, _)| *id);
        let leader = self.partition.leader;
        let favourites: Vec<BrokerId> = match self.election {
            Election::Successor(id) if self.may_lead(id) => return clean(id),
            Election::Successor(_) => Vec::new(),
            Election::Preferred => replicas().take(1).chain([leader]).collect(),
            Election::Next => replicas().skip_while(|id| *id != leader).skip(1).collect(),
            Election::Clean | Election::Unclean | Election::Forced => vec![leader],
        };
        let in_sync = favourites.into_iter().chain(replicas()).filter(|id| self.may_lead(*id));
        let eligible = || self.eligible().into_iter().find(|id| self.can_lead(*id));
        if let Some(leader) = clean_leader(in_sync, self.ranking(), eligible) {
            return clean(leader);
        }
        let unclean = match self.election {
            Election::Clean | Election::Preferred | Election::Next | Election::Successor(_) => None,
            Election::Unclean if !replicas().any(|id| self.can_lead(id)) => None,
            Election::Unclean | Election::Forced => self.unclean_leader(),
        };
        unclean.map_or(clean(NO_LEADER), |leader| ElectionResult { leader, unclean: true })
    }

    /// The replica on an active broker that is likely to have the most records.
    ///
    /// The metadata does not distinguish a replica that lags from one that is empty because its disk was
    /// replaced. So a damaged replica takes precedence over both: it usually lacks only a few batches, which
    /// it can copy from the others, whereas an empty leader makes all replicas truncate their logs.
    fn unclean_leader(&self) -> Option<BrokerId> {
        let old = self.partition;
        let live = || self.replicas.iter().map(|(id, _)| *id).filter(|id| is_active(self.image, *id));
        // The last member of the ISR has this mark only if its log is gone or cannot be opened.
        let is_damaged = |id: &BrokerId| self.directory(*id) == LOST_DIRECTORY && !old.isr.contains(id);
        let mut recently_complete = self.isr.iter().copied().chain(self.last_eligible());
        recently_complete
            .find(|id| self.can_lead(*id))
            .or_else(|| live().find(is_damaged))
            .or_else(|| live().find(|id| self.can_lead(*id)))
            .or_else(|| live().find(|id| old.is_full_on(*id)))
            .or_else(|| live().next())
    }

    /// Whether a replica is in the wanted ISR and can lead. One that may have lost records has to wait for an eligible replica.
    fn may_lead(&self, id: BrokerId) -> bool {
        let waits = self.is_suspect(id) && !self.eligible().is_empty();
        self.isr.contains(&id) && self.can_lead(id) && !waits
    }

    /// Whether a replica's broker is active and has its directory.
    pub(super) fn can_lead(&self, id: BrokerId) -> bool {
        is_active(self.image, id) && has_directory(self.image, id, self.directory(id))
    }
}

struct ElectionResult {
    leader: BrokerId,
    unclean: bool,
}

/// The winner of a clean election: the first of the replicas `in_sync` that has the best rank, or else an eligible one.
pub(super) fn clean_leader(
    in_sync: impl Iterator<Item = BrokerId>,
    rank: impl Fn(BrokerId) -> LeaderRank,
    eligible: impl FnOnce() -> Option<BrokerId>,
) -> Option<BrokerId> {
    in_sync.min_by_key(|id| rank(*id)).or_else(eligible)
}

/// Whether a broker has a directory online.
pub(super) fn has_directory(image: &MetadataImage, id: BrokerId, directory: Uuid) -> bool {
    planted(Bug::WipedReplicaElected)
        || image.broker(id).is_some_and(|broker| broker.has_directory(directory))
}

fn numbers(ids: &[BrokerId]) -> Vec<i32> {
    ids.iter().map(|id| id.0).collect()
}
