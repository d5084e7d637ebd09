//! `ottla schema list` and `get`.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use clap::Args;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ottla_admin::schemas::{
    Line, Reference, Registry, RegistryError, SchemaId, Source, Version, difference, layout,
};
use serde::Serialize;
use serde_json::json;

use super::version;
use crate::failure::shell_word;
use crate::output::{Column, OutputWriter, remark};

const REQUESTS_AT_ONCE: usize = 8;

#[derive(Debug, Args)]
pub struct GetArgs {
    /// The subject
    #[arg(required_unless_present = "id")]
    pub subject: Option<String>,
    /// The version; by default the latest
    #[arg(long, value_name = "NUMBER", value_parser = version)]
    version: Option<i32>,
    /// The schema with this id or GUID; a subject only selects the context
    #[arg(long, value_parser = schema_id, conflicts_with_all = ["version", "diff", "deleted"])]
    id: Option<SchemaId>,
    /// Marks the lines that were removed (-) and added (+) since this version
    #[arg(long, value_name = "NUMBER", value_parser = version)]
    diff: Option<i32>,
    /// Includes soft-deleted versions
    #[arg(long)]
    deleted: bool,
}

fn schema_id(text: &str) -> Result<SchemaId, &'static str> {
    text.parse()
        .map(SchemaId::Id)
        .or_else(|_| text.parse().map(SchemaId::Guid))
        .map_err(|_| "expected a number or a GUID")
}

#[derive(Default, Serialize)]
struct Row<'a> {
    subject: Option<&'a str>,
    version: Option<i32>,
    id: Option<i32>,
    guid: Option<&'a str>,
    #[serde(rename = "type")]
    kind: Option<&'static str>,
    references: &'a [Reference],
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema: Option<&'a str>,
}

impl<'a> Row<'a> {
    fn of_source(source: &'a Source) -> Row<'a> {
        Row { kind: Some(source.kind.name()), references: &source.references, ..Row::default() }
    }

    fn of(found: &'a Version) -> Row<'a> {
        let Version { subject, version, id, guid, source, .. } = found;
        Row {
            subject: Some(subject),
            version: Some(*version),
            id: Some(*id),
            guid: guid.as_deref(),
            ..Row::of_source(source)
        }
    }
}

pub async fn subjects(deleted: bool, registry: &Registry, out: &mut OutputWriter) -> Result<()> {
    let latest = registry.latest_versions().await?;
    let all = if deleted { registry.subjects(true).await? } else { Vec::new() };
    let live: BTreeSet<_> = latest.iter().map(|version| &version.subject).collect();
    let gone = all.iter().filter(|subject| !live.contains(subject));
    let gone = gone.map(|subject| Row { subject: Some(subject), deleted: Some(true), ..Row::default() });
    let mut rows: Vec<_> =
        latest.iter().map(|it| Row { deleted: Some(false), ..Row::of(it) }).chain(gone).collect();
    rows.sort_by_key(|row| row.subject);
    table(&rows, deleted, out)
}

pub async fn versions(
    subject: &str,
    deleted: bool,
    registry: &Registry,
    out: &mut OutputWriter,
) -> Result<()> {
    let numbers = registry.versions(subject, deleted).await?;
    let live = match deleted {
        true => registry.versions(subject, false).await.or_else(none_if_not_found)?,
        false => numbers.clone(),
    };
    let lookups = stream::iter(numbers).map(|number| registry.version(subject, Some(number), deleted));
    let versions: Vec<_> = lookups.buffered(REQUESTS_AT_ONCE).try_collect().await?;
    let rows = versions.iter().map(|it| Row { deleted: Some(!live.contains(&it.version)), ..Row::of(it) });
    table(&rows.collect::<Vec<_>>(), deleted, out)
}

fn none_if_not_found(error: RegistryError) -> Result<Vec<i32>, RegistryError> {
    if error.is_not_found() { Ok(Vec::new()) } else { Err(error) }
}

fn table(rows: &[Row<'_>], deleted: bool, out: &mut OutputWriter) -> Result<()> {
    let mut columns = vec![
        Column::new("subject", "SUBJECT"),
        Column::new("version", "VERSION"),
        Column::new("id", "ID"),
        Column::new("type", "TYPE"),
    ];
    columns.extend(deleted.then(|| Column::new("deleted", "DELETED")));
    Ok(out.rows(&columns, rows, "no subjects: `ottla schema register SUBJECT FILE` creates one")?)
}

pub async fn schema(args: GetArgs, registry: &Registry, out: &mut OutputWriter) -> Result<()> {
    if let Some(id) = args.id {
        let source = registry.source(id, args.subject.as_deref()).await?;
        let text = id.to_string();
        let row = match id {
            SchemaId::Id(id) => Row { id: Some(id), ..Row::of_source(&source) },
            SchemaId::Guid(_) => Row { guid: Some(&text), ..Row::of_source(&source) },
        };
        return print(row, &source, out);
    }
    let subject = args.subject.context("specify a subject or --id")?;
    let found = registry.version(&subject, args.version, args.deleted).await?;
    let Some(since) = args.diff else { return print(Row::of(&found), &found.source, out) };
    let (old, new) = (registry.version(&subject, Some(since), args.deleted).await?.source, &found.source);
    let [old, new] = [&old, new].map(|source| {
        source.references.iter().fold(layout(source), |text, it| format!("{text}\n{}", as_option(it)))
    });
    let marked = difference(&old, &new).into_iter().map(|line| match line {
        Line::Same(text) => format!("  {text}"),
        Line::Removed(text) => format!("- {text}"),
        Line::Added(text) => format!("+ {text}"),
    });
    let lines: Vec<String> = marked.collect();
    if out.is_json() {
        out.json(&json!({"subject": subject, "version": found.version, "since": since, "lines": lines}))?;
    }
    Ok(lines.iter().try_for_each(|line| out.line(line))?)
}

/// As text it is the schema alone, which `register` takes back.
fn print<'a>(row: Row<'a>, source: &'a Source, out: &mut OutputWriter) -> Result<()> {
    if out.is_json() {
        return Ok(out.json(&Row { schema: Some(&source.text), ..row })?);
    }
    for reference in &source.references {
        remark(&format!("it was registered with {}", as_option(reference)));
    }
    Ok(out.data(format!("{}\n", layout(source)).as_bytes())?)
}

fn as_option(Reference { name, subject, version }: &Reference) -> String {
    format!("--reference {}={}:{version}", shell_word(name), shell_word(subject))
}
