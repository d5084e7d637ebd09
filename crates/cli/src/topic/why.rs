//! `ottla topic why`: shows the findings on a topic, who is refused, and who writes.

use anyhow::Result;
use ottla_admin::times::now_ms;
use ottla_admin::why::topic::TopicWhy;
use ottla_client_sdk::TopicWriter;
use serde::Serialize;

use crate::output::{Column, OutputWriter};
use crate::session::Session;
use crate::{errors, findings};

#[derive(Serialize)]
struct WriterRow<'a> {
    kind: &'static str,
    topic: &'a str,
    client_id: &'a str,
    user: &'a str,
    host: &'a str,
    transactional_id: Option<&'a str>,
    first_timestamp_ms: i64,
    last_timestamp_ms: i64,
    /// Of its last write.
    age_ms: i64,
}

/// Runs the command.
///
/// # Errors
/// A topic that does not exist, after its findings; errors that keep brokers from answering.
pub async fn run(name: &str, session: &mut Session) -> Result<()> {
    let why = TopicWhy::ask(&session.client, name).await?;
    let out = &mut session.out;
    findings::show("finding", None, &why.findings, out)?;
    errors::show_related(&why.errors, out)?;
    out.paragraph("", &format!("topic {name}: {}", why.summary?))?;
    match &why.writers {
        Some(all) => writers(all, out),
        None => Ok(out.line("the cluster has not reported the topic's producers")?),
    }
}

fn writers(writers: &[TopicWriter], out: &mut OutputWriter) -> Result<()> {
    let rows: Vec<WriterRow> = writers
        .iter()
        .map(|writer| WriterRow {
            kind: "writer",
            topic: &writer.topic,
            client_id: &writer.client_id,
            user: &writer.user,
            host: &writer.host,
            transactional_id: writer.transactional_id.as_deref(),
            first_timestamp_ms: writer.first_timestamp_ms,
            last_timestamp_ms: writer.last_timestamp_ms,
            age_ms: now_ms().saturating_sub(writer.last_timestamp_ms).max(0),
        })
        .collect();
    let mut columns = vec![
        Column::new("client_id", "WRITER").brief(),
        Column::new("host", "HOST"),
        Column::new("user", "USER"),
        Column::new("age_ms", "AGO").duration(),
    ];
    if rows.iter().any(|row| row.transactional_id.is_some()) {
        columns.push(Column::new("transactional_id", "TRANSACTIONAL ID"));
    }
    Ok(out.rows(&columns, &rows, "no recent producers")?)
}
