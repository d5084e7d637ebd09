//! Checks what a leader's partition has in the bucket, and replaces a manifest that is lost, names lost objects, or is from before a claim.
//!
//! A repair stays within the committed start and end, and deletes nothing. It may run beside a round: the controller commits only the
//! first of two manifests that replace the same one.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_partition::PartitionError;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_tier::{
    Added, Committed, Lineage, Manifest, ObjectEntry, ObjectSurvey, Stamp, Store as _, TierError,
    TopicDescription, claim_of, unless_failed,
};

use super::round::Running;
use super::{Host, Job, Upkeep, UpkeepError};

/// How often an inspection begins anew because a round has replaced the manifest meanwhile.
const ATTEMPTS_MAX: usize = 8;

/// What an operator asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Inspection {
    /// Whether all objects are read. Otherwise a listing shows that they exist.
    pub reads_records: bool,
    pub repairs: bool,
}

/// What was found, before any repair.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub objects: usize,
    pub bytes: u64,
    /// The number of files of another history.
    pub other_files: usize,
    pub flaws: Vec<Flaw>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flaw {
    pub text: String,
    pub is_repairable: bool,
    /// The first offset that cannot be read from the bucket because of it.
    pub offset: Option<Offset>,
}

/// What is wrong with objects, by their full names.
type Damage = BTreeMap<String, TierError>;

/// # Errors
/// The replica does not lead, a request has failed, or a repair cannot tell which files are of this log.
pub async fn inspect(host: &impl Host, job: &Job, asked: Inspection) -> Result<Report, UpkeepError> {
    let mut upkeep = Upkeep::default();
    let mut running = upkeep.begin(host, job).await?.ok_or(PartitionError::NotLeader)?;
    let epoch = running.view.led.ok_or(PartitionError::NotLeader)?;
    let damage = if asked.reads_records { running.read_objects().await? } else { Damage::new() };
    if asked.repairs && running.upkeep.has_unexplained_gap(&running.view) {
        running.adopt_newest(epoch).await?;
    }
    running.look_again(epoch).await?;
    for _ in 1..ATTEMPTS_MAX {
        let before = running.view.tier;
        let outcome = running.inspect(epoch, &damage, asked.repairs).await;
        running.look_again(epoch).await?;
        let is_clean = |report: &Report| report.flaws.is_empty() && report.other_files == 0;
        if running.view.tier == before
            || outcome.as_ref().is_ok_and(|report| asked.repairs || is_clean(report))
        {
            return outcome;
        }
    }
    running.inspect(epoch, &damage, asked.repairs).await
}

impl<H: Host> Running<'_, H> {
    /// A round's repair: after a claim, or because of a `flaw` that it has met.
    pub(super) async fn repair_by_itself(
        &mut self,
        epoch: LeaderEpoch,
        flaw: Option<TierError>,
    ) -> Result<(), UpkeepError> {
        let damage = flaw.and_then(|flaw| Some((flaw.file()?.to_owned(), flaw))).into_iter().collect();
        self.inspect(epoch, &damage, true).await.map(drop)
    }

    /// Verifies the objects that the committed manifest names. A survey reads those of a lost manifest or page.
    async fn read_objects(&mut self) -> Result<Damage, TierError> {
        let (store, path, mut damage) = (self.host.store(), &self.job.path, Damage::new());
        let manifest = unless_failed(self.manifest().await)?.unwrap_or_default();
        // Pages are replaced while the objects are being read.
        let mut entries = Vec::new();
        for index in 0..manifest.parts().len() {
            entries.extend_from_slice(
                &unless_failed(manifest.entries(store, path, index).await)?.unwrap_or_default(),
            );
        }
        for entry in entries {
            if let Err(flaw) = unless_failed(entry.verify(store, path).await)? {
                damage.insert(path.object(&entry), flaw);
            }
        }
        Ok(damage)
    }

    async fn inspect(
        &mut self,
        epoch: LeaderEpoch,
        damage: &Damage,
        repairs: bool,
    ) -> Result<Report, UpkeepError> {
        let (store, path) = (self.host.store(), &self.job.path);
        let Some(committed) = self.own_uploads(epoch).await? else {
            return Ok(self.inspect_without_uploads(repairs).await?);
        };
        let survey = ObjectSurvey::of(store, path, &committed).await?;
        let is_claimed = claim_of(committed.stamp.revision) < self.permit.claims;
        let mut flaws = self.flaws(&survey, damage);
        let needs_manifest = is_claimed || flaws.iter().any(|flaw| flaw.is_repairable);
        let description = unless_failed(TopicDescription::read(store, &path.topic).await)?;
        flaws.extend(description.err().map(|flaw| Flaw {
            text: flaw.to_string(),
            is_repairable: true,
            offset: None,
        }));
        let conflict = survey
            .conflict
            .as_ref()
            .map(|(one, other)| UpkeepError::Conflict(path.file(one), path.file(other)));
        match conflict
            .or((needs_manifest && survey.is_overtaken && !is_claimed).then_some(UpkeepError::OtherHistory))
        {
            Some(refusal) if repairs => return Err(refusal),
            Some(refusal @ UpkeepError::Conflict(..)) => {
                flaws.push(Flaw { text: refusal.to_string(), is_repairable: false, offset: None })
            }
            _ => {}
        }
        if repairs {
            self.job.description.write_if_changed(store, &path.topic).await?;
        }
        if repairs && needs_manifest {
            if is_claimed {
                Lineage::record(store, path, self.permit.claims, committed.stamp.revision).await?;
            }
            self.rebuild(epoch, &committed, &survey, damage).await?;
            if let Some(Flaw { text, .. }) = flaws.iter().min_by_key(|flaw| flaw.is_repairable) {
                self.host.warn(
                    self.job,
                    &format!(
                        "rebuilt the manifest from the bucket and this disk: {text} (1 of {} flaws)",
                        flaws.len()
                    ),
                );
            }
        }
        let bytes = survey.objects.iter().map(|object| object.entry.bytes).sum();
        Ok(Report { objects: survey.objects.len(), bytes, other_files: survey.other_files, flaws })
    }

    /// A claim is recorded here, too: else a restore would take the uploads of another history for this log's.
    async fn inspect_without_uploads(&self, repairs: bool) -> Result<Report, TierError> {
        let (store, path, directory) = (self.host.store(), &self.job.path, self.job.path.directory());
        let names = store.files(&directory).await.map_err(|error| TierError::of_store(&directory, error))?;
        let other_files = names
            .iter()
            .filter_map(|name| Stamp::of_file(name))
            .filter(|it| it.revision != self.next_revision())
            .count();
        if repairs && other_files > 0 && self.permit.claims > 0 {
            Lineage::record(store, path, self.permit.claims, 0).await?;
        }
        Ok(Report { other_files, ..Report::default() })
    }

    fn flaws(&self, survey: &ObjectSurvey, damage: &Damage) -> Vec<Flaw> {
        let of_index = |flaw: &TierError| {
            let offset = flaw.file().and_then(ottla_tier::start_of_file).or(Some(self.view.tier.log_start));
            Flaw { text: flaw.to_string(), is_repairable: true, offset }
        };
        let mut flaws: Vec<_> = survey.flaws.iter().map(of_index).collect();
        for Added { entry, .. } in &survey.objects {
            let Some(why) = self.flaw_of(entry, survey, damage) else { continue };
            let (lost, local) = self.split_at_disk(entry);
            for (offsets, is_repairable, place) in
                [(lost, false, "cannot be read"), (local, true, "are only on disk")]
            {
                if !offsets.is_empty() {
                    let text =
                        format!("offsets {} to {} {place}: {why}", offsets.start, offsets.end.plus(-1));
                    flaws.push(Flaw { text, is_repairable, offset: Some(offsets.start) });
                }
            }
        }
        flaws
    }

    fn flaw_of(&self, entry: &ObjectEntry, survey: &ObjectSurvey, damage: &Damage) -> Option<String> {
        let name = self.job.path.object(entry);
        if entry.is_placeholder() {
            Some("no sound object has them".to_owned())
        } else if survey.files.contains(&entry.name()) {
            damage.get(&name).map(ToString::to_string)
        } else {
            Some(TierError::Missing(name).to_string())
        }
    }

    /// The offsets of an object that this disk lacks, and those that it has.
    fn split_at_disk(&self, entry: &ObjectEntry) -> (Range<Offset>, Range<Offset>) {
        let start = entry.start.max(self.view.tier.log_start);
        let local_start =
            if self.view.must_restart { entry.end } else { self.view.local_start.clamp(start, entry.end) };
        (start..local_start, local_start..entry.end)
    }

    /// Uploads again what this disk has of flawed objects, and commits a new manifest. Other flawed objects stay in it: they may come back.
    async fn rebuild(
        &mut self,
        epoch: LeaderEpoch,
        committed: &Committed,
        survey: &ObjectSurvey,
        damage: &Damage,
    ) -> Result<(), UpkeepError> {
        let mut objects = Vec::new();
        for object in &survey.objects {
            let (lost, mut local) = self.split_at_disk(&object.entry);
            if local.is_empty() || self.flaw_of(&object.entry, survey, damage).is_none() {
                objects.push(object.clone());
                continue;
            }
            if !lost.is_empty() {
                objects.push(Added {
                    entry: ObjectEntry::placeholder(lost, object.entry.newest_ms),
                    epochs: Vec::new(),
                });
            }
            while let Some(added) = self.upload_object(epoch, local.clone()).await? {
                local.start = added.entry.end;
                objects.push(added);
            }
        }
        let stamp = Stamp { revision: self.next_revision(), epoch, nonce: self.host.nonce() };
        // The files that are replaced stay litter, which the next listing finds.
        self.upkeep.sweeps.begin_writing(stamp.revision, &self.job.settings, self.host.now_ms());
        let manifest =
            Manifest::rebuild(self.host.store(), &self.job.path, stamp, committed, &objects).await?;
        self.propose(epoch, &manifest, true).await
    }
}
