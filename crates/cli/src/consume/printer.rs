//! Filters and prints the records that were read, and reports what may be wrong with the result.

use anyhow::Result;
use ottla_admin::filter::{Filter, Search};
use ottla_admin::record_json::JsonRecord;
use ottla_admin::schemas::{Decoder, Part, Registry};
use ottla_admin::time_range::TimeRange;
use ottla_client_sdk::internals::throttled_until;
use ottla_client_sdk::{Client, ConsumerRecord, TopicPartition};
use tokio::time::Instant;

use super::decoding::{self, Decoding};
use super::fields::FieldWriter;
use super::idle::{IdleTimer, check_available};
use super::latest::Latest;
use super::output::RecordOutput;
use super::{ConsumeArgs, Format, LOOK_EVERY};
use crate::failure::Unavailable;
use crate::output::remark;
use crate::progress::Progress;
use crate::search;
use crate::session::Session;

pub(super) struct RecordPrinter<'a> {
    pub args: &'a ConsumeArgs,
    pub out: RecordOutput<'a>,
    pub progress: Progress,
    /// Number of records that `--count` still allows.
    pub remaining: Option<u64>,
    /// Why `--idle-exit` may have expired although there are more records. The command fails after it has completed its work.
    pub unavailable: Option<Unavailable>,
    times: TimeRange,
    format: Format,
    fields: Option<FieldWriter>,
    decoder: Decoder,
    decoding: Decoding,
    search: Search,
    has_filter: bool,
    latest: Option<Latest>,
    /// With `--latest`, `--key` is applied while reading, so that other keys take no memory.
    key_search: Option<Search>,
    has_records: bool,
    client: Client,
    idle: IdleTimer,
    has_reported_quota: bool,
}

impl<'a> RecordPrinter<'a> {
    /// # Errors
    /// The schema file or the registry's settings are invalid, or `--decode` cannot reach the registry.
    pub async fn start(args: &'a ConsumeArgs, format: Format, session: &'a mut Session) -> Result<Self> {
        let (mut filter, file) = (args.filters.filter(), args.schemas.load()?);
        let columns: Vec<_> = args.select.iter().flat_map(|paths| paths.0.clone()).collect();
        let decoding = Decoding::new(args, &format, &session.out);
        // An external registry may prompt for a password, so it is only set up if it can be needed.
        let registry = if decoding.is_wanted || args.latest || !filter.is_empty() || !columns.is_empty() {
            session.registry()?
        } else {
            Registry::new(&session.client, None)
        };
        if decoding.is_wanted && file.is_none() {
            registry.reach().await?;
        }
        let key_search = (args.latest && !filter.keys.is_empty()).then(|| {
            Search::new(&Filter { keys: std::mem::take(&mut filter.keys), ..Filter::default() }, Vec::new())
        });
        Ok(RecordPrinter {
            args,
            out: RecordOutput::new(&mut session.out),
            progress: Progress::of_offsets(0),
            remaining: args.count,
            unavailable: None,
            times: args.times(),
            format,
            fields: (!columns.is_empty()).then(|| FieldWriter::new(&columns, args.csv)).transpose()?,
            decoder: Decoder::new(registry).with_file(file),
            decoding,
            search: Search::new(&filter, columns),
            has_filter: !filter.is_empty(),
            latest: args.latest.then(|| Latest::new(args.latest_memory, args.changes)),
            key_search,
            has_records: false,
            client: session.client.clone(),
            idle: IdleTimer::new(Instant::now()),
            has_reported_quota: false,
        })
    }

    /// A search prints few records, so it also has a progress bar if they go to the terminal.
    pub fn show_progress(&mut self, offsets: u64) {
        self.progress = if self.args.latest || self.has_filter && self.format.ends_line() {
            Progress::of_offsets(offsets)
        } else if self.has_filter {
            // The bar would overwrite an unfinished line.
            Progress::of_offsets(offsets).beside_data()
        } else {
            Progress::of_offsets(offsets.min(self.remaining.unwrap_or(u64::MAX))).beside_data()
        };
    }

    /// Takes the next record; returns true if it was the last one that is wanted.
    pub async fn add(&mut self, record: &ConsumerRecord) -> Result<bool> {
        self.has_records = true;
        if let Some(latest) = &mut self.latest {
            // The start time applies to the current values, since a late record can replace a newer one.
            if self.times.to_ms.is_some_and(|to_ms| record.timestamp_ms() >= to_ms) {
                return Ok(false);
            }
            // A truncation has no key, but affects all keys.
            if let Some(keys) = &self.key_search
                && (record.key().is_some() || !self.args.changes)
                && !keys.matches(&self.decoder, record).await
            {
                return Ok(false);
            }
            return latest.add(record, &self.decoder).await.map(|()| false);
        }
        if self.times.contains(record.timestamp_ms())
            && (!self.has_filter || self.search.matches(&self.decoder, record).await)
        {
            self.print(record).await?;
            self.remaining = self.remaining.map(|remaining| remaining - 1);
        }
        if self.args.waits_for_records() && (self.has_filter || self.fields.is_some()) {
            self.search.early_notes().iter().for_each(|note| remark(&format!("ottla: {note}")));
        }
        if self.args.idle_exit.is_some() {
            self.idle = IdleTimer::new(Instant::now());
        }
        Ok(self.remaining == Some(0))
    }

    /// Filters and prints the records that `--latest` has kept. The range must have been read to its end.
    pub async fn print_latest(&mut self) -> Result<()> {
        let Some(latest) = self.latest.take() else { return Ok(()) };
        self.progress = Progress::of_offsets(0);
        let records = latest.finish(&self.decoder).await;
        let mut yielded = Instant::now();
        for record in records {
            if self.add(&record).await? {
                break;
            }
            // Nothing else in this loop waits, so a signal would go unnoticed.
            if yielded.elapsed() >= LOOK_EVERY {
                tokio::task::yield_now().await;
                yielded = Instant::now();
            }
        }
        Ok(())
    }

    async fn print(&mut self, record: &ConsumerRecord) -> Result<()> {
        let cells =
            if self.fields.is_some() { self.search.select(&self.decoder, record).await } else { Vec::new() };
        let key = self.decoding.decode(&self.decoder, record, Part::Key).await;
        let value = self.decoding.decode(&self.decoder, record, Part::Value).await;
        let mut write = |out: &mut RecordOutput<'_>| {
            if let Some(fields) = &mut self.fields {
                return fields.write(&self.search, &cells, out);
            }
            if out.is_json() {
                return out.json(
                    &JsonRecord::from(record).with_decoded(Part::Key, &key).with_decoded(Part::Value, &value),
                );
            }
            let (key, value) = (decoding::shown(record.key(), &key), decoding::shown(record.value(), &value));
            self.format.write(record, key.as_deref(), value.as_deref(), out)
        };
        if self.has_filter && self.out.is_terminal() {
            self.progress.suspend(|| write(&mut self.out).and_then(|()| self.out.flush()))?;
        } else {
            write(&mut self.out)?;
        }
        Ok(())
    }

    /// Called before records are committed or accepted, after which a group would not get them again.
    ///
    /// # Errors
    /// A path of a filter or of `--select` looks misspelled.
    pub fn check_search(&self) -> Result<()> {
        if (self.has_filter || self.fields.is_some()) && self.search.report().has_mistake {
            anyhow::bail!(
                "the group keeps these records, because the filter or --select looks mistaken: correct it"
            );
        }
        Ok(())
    }

    /// Called when no record has arrived for a moment; returns true if that has lasted long enough. Only counts once
    /// partitions are assigned.
    pub fn on_idle(&mut self, is_assigned: bool) -> Result<bool> {
        self.out.flush()?;
        self.out.check_reader()?;
        if !is_assigned {
            self.idle = IdleTimer::new(Instant::now());
            return Ok(false);
        }
        let Some(limit) = self.args.idle_exit else { return Ok(false) };
        let (now, throttled_until) = (Instant::now(), throttled_until(&self.client));
        if throttled_until > Some(now) && !std::mem::replace(&mut self.has_reported_quota, true) {
            remark("note: a quota is throttling this command; that time does not count towards --idle-exit");
        }
        Ok(self.idle.advance(now, throttled_until) >= limit)
    }

    /// Called when `--idle-exit` has expired, with the partitions that were being read.
    pub async fn on_idle_exit(&mut self, places: Vec<TopicPartition>) {
        self.unavailable = check_available(&self.client, places).await.err();
    }

    /// Completes the output, and reports the notes and omissions after it.
    pub fn end(mut self, has_succeeded: bool) -> Result<()> {
        drop(self.progress);
        // If `--latest` still holds its records, there is no result to comment on.
        if self.latest.is_some() || !has_succeeded && !self.has_records {
            return Ok(());
        }
        let header = self.fields.as_mut().map_or(Ok(()), |fields| fields.write_header(&mut self.out));
        let written = header.and_then(|()| self.out.flush());
        if self.has_filter {
            search::report_matches(&self.search);
        }
        for search in [Some(&self.search), self.key_search.as_ref()].into_iter().flatten() {
            search.report_omissions().iter().for_each(|note| remark(&format!("ottla: {note}")));
        }
        self.decoding.end();
        Ok(written?)
    }
}
