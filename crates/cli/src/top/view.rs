//! The three tables: their rows, columns and orders.

use std::cmp::Ordering;
use std::time::Duration;

use anyhow::Result;
use clap::ValueEnum;
use ottla_admin::activity::{self, Activity, Coverage, GroupActivity, Samples};
use ottla_admin::omissions::{self, Omissions};
use ottla_admin::times::ago;
use ottla_admin::units::{bytes_text, compact_text, duration_text};
use ottla_client_sdk::Admin;
use serde::Serialize;
use serde_json::Value;

use crate::failure::shell_word;
use crate::output::{Column, Highlight};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum View {
    Topics,
    Groups,
    Clients,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Sort {
    /// Bytes in and out together; for groups, how fast their offsets advance
    Rate,
    /// Bytes written
    In,
    /// Bytes read
    Out,
    /// Records in and out together
    Records,
    /// The lag of groups
    Lag,
    /// New connections of clients
    Connections,
    /// New producer ids of clients
    Producers,
    /// How long clients are throttled
    Throttled,
    /// The name, ascending
    Name,
}

impl Sort {
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The fields whose sum is compared. A row has only some of them.
    fn fields(self) -> &'static [&'static str] {
        match self {
            Sort::Rate => &["bytes_in_per_second", "bytes_out_per_second", "offsets_per_second"],
            Sort::In => &["bytes_in_per_second"],
            Sort::Out => &["bytes_out_per_second"],
            Sort::Records => &["records_in_per_second", "records_out_per_second"],
            Sort::Lag => &["unread_min"],
            Sort::Connections => &["new_connections"],
            Sort::Producers => &["new_producer_ids"],
            Sort::Throttled => &["throttled_share"],
            Sort::Name => &[],
        }
    }

    /// The greatest first. The rows come in the order of their names, which equal ones keep.
    fn apply(self, rows: &mut [Value]) {
        if self == Sort::Name {
            return;
        }
        let sum =
            |row: &Value, fields: &[&str]| -> f64 { fields.iter().filter_map(|it| row[it].as_f64()).sum() };
        let keys = [self.fields(), Sort::Rate.fields(), Sort::Records.fields(), &["last_write_ms"]];
        rows.sort_by(|a, b| {
            let orders = keys.iter().filter_map(|fields| sum(b, fields).partial_cmp(&sum(a, fields)));
            orders.fold(Ordering::Equal, Ordering::then)
        });
    }
}

/// What the options select.
pub struct Selection {
    /// A table that has no such order keeps its own.
    pub sort: Option<Sort>,
    pub limit: usize,
    pub window: Duration,
    pub has_internal: bool,
}

/// One table at one time.
pub struct Look {
    /// As in JSON, sorted.
    pub rows: Vec<Value>,
    pub sort: Sort,
    pub coverage: Coverage,
    /// A sentence for each group that is stuck.
    pub stuck: Vec<String>,
    pub omissions: Omissions,
}

impl Look {
    /// The line above a table of the first `shown` rows.
    pub fn title(&self, view: View, shown: usize) -> String {
        let (kind, count) = (view.kind(), self.rows.len());
        let window = duration_text((self.coverage.window_ms + 500) / 1000 * 1000);
        let rates = match (self.coverage.is_sampled, self.coverage.window_ms) {
            _ if count == 0 => return format!("no {kind}s"),
            (true, 0) => "waiting for a second sample".to_owned(),
            (true, _) => format!("sampled over {window}"),
            (false, _) => format!("over the last {window}"),
        };
        let part = if shown < count { format!(", {shown} of {count}") } else { String::new() };
        let gap = if self.omissions.is_empty() { "" } else { " (incomplete)" };
        format!("{kind}s by {}{part}, {rates}{gap}", self.sort.name())
    }
}

/// What all rows have beside their own fields.
#[derive(Serialize)]
struct Row<'a, T> {
    #[serde(flatten)]
    row: &'a T,
    window_ms: i64,
    known_since_ms: i64,
    is_sampled: bool,
}

impl View {
    pub const ALL: [View; 3] = [View::Topics, View::Groups, View::Clients];

    /// What one row is.
    pub fn kind(self) -> &'static str {
        match self {
            View::Topics => "topic",
            View::Groups => "group",
            View::Clients => "client",
        }
    }

    /// The first is the default.
    pub fn sorts(self) -> &'static [Sort] {
        use Sort::{Connections, In, Lag, Name, Out, Producers, Rate, Records, Throttled};
        match self {
            View::Topics => &[Rate, In, Out, Records, Name],
            View::Groups => &[Lag, Rate, Name],
            View::Clients => &[Rate, In, Out, Records, Connections, Producers, Throttled, Name],
        }
    }

    /// `None` for the clients of a cluster without a history.
    pub async fn look(
        self,
        admin: &Admin,
        selection: &Selection,
        samples: &mut Samples,
    ) -> Result<Option<Look>> {
        let (look, omissions) = omissions::collect(self.rows(admin, selection, samples)).await;
        Ok(look?.map(|mut look| {
            look.rows.iter_mut().for_each(|row| row["is_complete"] = omissions.is_empty().into());
            Look { omissions, ..look }
        }))
    }

    async fn rows(self, admin: &Admin, selection: &Selection, samples: &mut Samples) -> Result<Option<Look>> {
        let sort = selection.sort.filter(|sort| self.sorts().contains(sort)).unwrap_or(self.sorts()[0]);
        match self {
            View::Topics => {
                let mut topics = activity::topics(admin, selection.window, samples).await?;
                topics.rows.retain(|row| selection.has_internal || !row.is_internal);
                sorted(topics, sort).map(Some)
            }
            View::Groups => marked(activity::groups(admin, selection.window, samples).await?, sort).map(Some),
            View::Clients => {
                activity::clients(admin, selection.window).await?.map(|it| sorted(it, sort)).transpose()
            }
        }
    }

    /// The name comes first, and those that a narrow terminal can do without come last.
    pub fn columns(self, is_sampled: bool) -> Vec<Column> {
        let count =
            |key, title| Column::new(key, title).written(|row, key| Some(rate_text(row[key].as_f64()?)));
        let bytes = |key, title| {
            Column::new(key, title).written(|row, key| Some(bytes_text(row[key].as_f64()?.ceil() as i64)))
        };
        let time = |key, title| Column::new(key, title).written(|row, key| row[key].as_i64().map(ago));
        match self {
            View::Topics => {
                let mut columns = vec![
                    Column::new("topic", "TOPIC"),
                    count("records_in_per_second", "REC IN/S"),
                    bytes("bytes_in_per_second", "IN/S"),
                ];
                if !is_sampled {
                    columns.extend([
                        count("records_out_per_second", "REC OUT/S"),
                        bytes("bytes_out_per_second", "OUT/S"),
                        time("last_write_ms", "LAST WRITE"),
                        time("last_read_ms", "LAST READ"),
                    ]);
                }
                columns
            }
            View::Groups => vec![
                Column::new("group", "GROUP"),
                Column::new("is_stuck", "STATE").written(state_text).highlight(|is_stuck| match is_stuck {
                    Value::Bool(true) => Highlight::Bad,
                    _ => Highlight::Plain,
                }),
                crate::group::lag_column(),
                Column::new("lag_trend", "TREND").written(trend_text).highlight(|trend| {
                    match trend.as_str() {
                        Some("rising") => Highlight::Doubtful,
                        _ => Highlight::Plain,
                    }
                }),
                count("offsets_per_second", "OFFSETS/S"),
                Column::new("members", "MEMBERS"),
                Column::new("group_type", "GROUP-TYPE"),
            ],
            View::Clients => vec![
                Column::new("client_id", "CLIENT"),
                bytes("bytes_in_per_second", "IN/S"),
                bytes("bytes_out_per_second", "OUT/S"),
                count("records_per_batch", "REC/BATCH"),
                Column::new("new_connections", "CONNECTS"),
                Column::new("new_producer_ids", "PRODUCERS"),
                Column::new("throttled_share", "THROTTLED")
                    .written(|row, key| Some(format!("{}%", (row[key].as_f64()? * 100.0).round())))
                    .highlight(|share| match share.as_f64() > Some(0.0) {
                        true => Highlight::Doubtful,
                        false => Highlight::Plain,
                    }),
                Column::new("user", "USER"),
                Column::new("host", "HOST"),
            ],
        }
    }
}

fn sorted<T: Serialize>(Activity { rows, coverage }: Activity<T>, sort: Sort) -> Result<Look> {
    let rows = rows.iter().map(|row| Row {
        row,
        window_ms: coverage.window_ms,
        known_since_ms: coverage.since_ms,
        is_sampled: coverage.is_sampled,
    });
    let mut rows = rows.map(serde_json::to_value).collect::<Result<Vec<Value>, _>>()?;
    sort.apply(&mut rows);
    Ok(Look { rows, sort, coverage, stuck: Vec::new(), omissions: Omissions::default() })
}

fn marked(groups: Activity<GroupActivity>, sort: Sort) -> Result<Look> {
    let sentences = groups.rows.iter().filter_map(|GroupActivity { group, status, .. }| {
        let reason = status.stuck_reason.as_ref()?;
        Some(format!("group {group} is stuck {reason}; see `ottla group why {}`", shell_word(group)))
    });
    Ok(Look { stuck: sentences.collect(), ..sorted(groups, sort)? })
}

/// What is seldom does not look like nothing.
fn rate_text(rate: f64) -> String {
    if rate > 0.0 && rate < 0.1 { "<0.1".to_owned() } else { compact_text(rate) }
}

fn state_text(row: &Value, _key: &str) -> Option<String> {
    Some(crate::group::mark(row).or(row["state"].as_str()).unwrap_or("-").to_owned())
}

fn trend_text(row: &Value, key: &str) -> Option<String> {
    let trend = row[key].as_str().filter(|trend| *trend != "steady")?;
    Some(format!("{trend} {}/s", rate_text(row["lag_change_per_second"].as_f64()?.abs())))
}

#[cfg(test)]
mod tests {
    use ottla_admin::activity::{TopicActivity, Trend};
    use ottla_admin::why::stuck::Status;

    use super::*;
    use crate::options::{Color, OutputFormat};
    use crate::output::OutputWriter;

    #[test]
    fn the_greatest_come_first_and_equal_ones_keep_the_order_of_their_names() {
        let topic = |name: &str, records, bytes_in, bytes_out| TopicActivity {
            topic: name.to_owned(),
            records_in_per_second: records,
            bytes_in_per_second: bytes_in,
            bytes_out_per_second: bytes_out,
            ..TopicActivity::default()
        };
        let rows = vec![
            topic("a", None, None, None),
            topic("b", Some(0.0), Some(0.0), Some(0.0)),
            topic("c", Some(9.0), None, None),
            topic("d", Some(1.0), Some(50.0), Some(0.0)),
            topic("e", Some(2.0), Some(20.0), Some(40.0)),
        ];
        let order = |sort| {
            let look = sorted(Activity { rows: rows.clone(), coverage: Coverage::default() }, sort).unwrap();
            look.rows.iter().filter_map(|row| row["topic"].as_str()).collect::<String>()
        };
        assert_eq!(
            [Sort::Rate, Sort::In, Sort::Records, Sort::Name].map(order),
            ["edcab", "decab", "cedab", "abcde"]
        );
    }

    #[test]
    fn a_stuck_group_is_marked_where_the_cluster_tells() {
        let behind = GroupActivity {
            group: "my app".to_owned(),
            group_type: "classic",
            state: Some("Stable".to_owned()),
            members: Some(1),
            offsets_per_second: Some(0.0),
            lag: None,
            lag_min: Some(99),
            unread: None,
            unread_min: Some(95),
            status: None.into(),
            lag_change_per_second: Some(1.5),
            lag_trend: Some(Trend::Rising),
        };
        let look = |status: Option<Status>| {
            let rows = vec![GroupActivity { status: status.as_ref().into(), ..behind.clone() }];
            marked(Activity { rows, coverage: Coverage::default() }, Sort::Lag).unwrap()
        };
        let stuck = look(Some(Status::Stuck("at offset 5".to_owned())));
        assert_eq!(
            OutputWriter::new(OutputFormat::Text, Color::Never).fitted(
                &View::Groups.columns(false),
                &stuck.rows,
                80
            ),
            [
                "GROUP   STATE  LAG  TREND         OFFSETS/S  MEMBERS  GROUP-TYPE",
                "my app  STUCK  95+  rising 1.5/s          0        1  classic"
            ]
        );
        assert_eq!(stuck.stuck, ["group my app is stuck at offset 5; see `ottla group why 'my app'`"]);
        assert_eq!(look(Some(Status::Normal)).rows[0]["is_stuck"], false);
        assert_eq!(look(None).rows[0]["is_stuck"], Value::Null);
        assert_eq!(state_text(&look(Some(Status::FallingBehind)).rows[0], "").unwrap(), "FALLING BEHIND");
    }
}
