//! The filters of `consume`. Keys and values with a schema are decoded for them, even if they are printed as bytes.

use std::io::IsTerminal as _;

use anyhow::Result;
use clap::Args;
use ottla_admin::filter::{Condition, Filter};
use ottla_admin::schemas::{Decoded, Decoder, Part, RegistryError};
use ottla_admin::units::count_text;
use ottla_client_sdk::ConsumerRecord;
use ottla_protocol::text::counted;

use crate::output::remark;
use crate::session::Session;

// A group would commit or accept the records that a filter hides.
#[derive(Debug, Args)]
#[group(multiple = true, conflicts_with_all = ["group", "share"])]
pub struct FilterArgs {
    /// Prints only records with exactly this key, from any partition
    #[arg(long, allow_negative_numbers = true, help_heading = "Filters")]
    key: Vec<String>,
    /// Prints only records with a matching header; takes the same operators as --where
    #[arg(long, value_name = "NAME=VALUE", value_parser = Condition::of_header, help_heading = "Filters")]
    header: Vec<Condition>,
    /// Prints only records whose JSON, Avro or Protobuf value has a matching field, such as address.city=Oslo. The operators are =, !=, <,
    /// <=, >, >=, ~ (contains) and !~. A record without the field does not match
    #[arg(long = "where", value_name = "PATH=VALUE", value_parser = Condition::of_field, help_heading = "Filters")]
    fields: Vec<Condition>,
}

pub struct Search {
    filter: Filter,
    decoder: Decoder,
    searched: i64,
    matched: i64,
    /// Records that might match, but could not be decoded.
    skipped: i64,
}

impl Search {
    /// `None` without filters. The registry is only contacted once a record refers to a schema.
    ///
    /// # Errors
    /// The settings of the registry are invalid.
    pub fn start(args: &FilterArgs, session: &Session) -> Result<Option<Search>> {
        let filter =
            Filter { keys: args.key.clone(), headers: args.header.clone(), fields: args.fields.clone() };
        if filter.is_empty() {
            return Ok(None);
        }
        Ok(Some(Search {
            filter,
            decoder: Decoder::new(session.registry()?),
            searched: 0,
            matched: 0,
            skipped: 0,
        }))
    }

    pub async fn matches(&mut self, record: &ConsumerRecord) -> bool {
        let is_match = self.filter.matches_headers(record)
            && self.matches_part(record, Part::Key).await
            && self.matches_part(record, Part::Value).await;
        self.searched += 1;
        self.matched += i64::from(is_match);
        is_match
    }

    async fn matches_part(&mut self, record: &ConsumerRecord, part: Part) -> bool {
        let matches = |decoded: &Decoded| match part {
            Part::Key => self.filter.matches_key(record.key(), decoded.json()),
            Part::Value => self.filter.matches_value(record.value(), decoded),
        };
        if matches(&Decoded::Plain) {
            return true;
        }
        let decoded = self.decoder.decode_part(record, part).await;
        // Binary keys often start like a schema id by chance.
        let is_binary_key = part == Part::Key
            && !matches!(&decoded, Decoded::Unknown { error, .. } if !error.is_not_found() && !matches!(error, RegistryError::Absent(_)));
        if let Some(problem) = decoded.problem().filter(|_| !is_binary_key && part.seems_encoded(record)) {
            if self.skipped == 0 {
                let (topic, partition, offset) = (record.topic(), record.partition(), record.offset());
                remark(&format!(
                    "ottla: {topic}-{partition} offset {offset}: cannot search the {}: {problem}",
                    part.name()
                ));
            }
            self.skipped += 1;
        }
        decoded.json().is_some() && matches(&decoded)
    }

    /// Prints a summary, and returns true if matches may be missing.
    pub fn end(self) -> bool {
        let [searched, matched, skipped] = [self.searched, self.matched, self.skipped].map(count_text);
        if self.skipped > 0 {
            remark(&format!(
                "ottla: the result is incomplete: {skipped} of {searched} could not be decoded",
                searched = counted(searched, "record")
            ));
        } else if std::io::stderr().is_terminal() {
            remark(&format!("{matched} of {searched} matched", searched = counted(searched, "record")));
        }
        self.skipped > 0
    }
}
