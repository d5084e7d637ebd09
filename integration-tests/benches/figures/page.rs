//! Writes a run into the page and the README. Tables are replaced whole, so no row of another run remains.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use crate::headlines;
use crate::report::{Compared, Report, cores, number};

/// The ends of the tables' first lines, by which they are found.
const OPENING: &str = "| Ottla | Kafka | ratio |";
const COMPARED: &str = "| Ottla | Kafka | ratio | part |";
const OTHERS: &str = "| Ottla | compared with | part |";
const CLIENTS: &str = "| `ottla-client-sdk` | rust-rdkafka | franz-go |";
const HEADLINES: &str = "| Ottla | Kafka 4.4 | ratio |";

/// The page with the figures of this run, which should have had these parts.
pub fn page(path: &Path, report: &Report, parts: &[&str]) -> Result<String> {
    let mut lines = read(path)?;
    let mut run = vec![format!("{}.", report.date)];
    let missing: Vec<_> = parts.iter().copied().filter(|part| !report.has_finished(part)).collect();
    if !missing.is_empty() {
        run.push(format!("These parts failed or did not run, and lack rows: `{}`.", missing.join("`, `")));
    }
    if !report.resumed.is_empty() {
        run.push(format!("The run was resumed with the same broker for `{}`.", report.resumed.join("`, `")));
    }
    replace_line(&mut lines, "Machine: ", &format!("{}.", report.machine))?;
    replace_line(&mut lines, "Last run: ", &run.join(" "))?;
    let cells = |row: &Compared| {
        format!("| {} | {} | {} | {} |", row.marked_name(), row.ottla, row.kafka, row.ratio_text())
    };
    replace_table(&mut lines, "load", OPENING, headlines::opening(report).into_iter().map(cells))?;
    let all = report.compared.iter().map(|row| format!("{} `{}` |", cells(row), row.part));
    replace_table(&mut lines, "load", COMPARED, all)?;
    let others = report
        .others
        .iter()
        .map(|[name, own, other, part]| format!("| {name} | {own} | {other} | `{part}` |"));
    replace_table(&mut lines, "measurement", OTHERS, others)?;
    replace_clients(&mut lines, report)?;
    Ok(lines.join("\n") + "\n")
}

/// The page with this run's table of clients, and all else as it is.
pub fn clients(path: &Path, report: &Report) -> Result<String> {
    let mut lines = read(path)?;
    replace_clients(&mut lines, report)?;
    Ok(lines.join("\n") + "\n")
}

/// The README with the figures of this run.
pub fn readme(path: &Path, report: &Report) -> Result<String> {
    let mut lines = read(path)?;
    let rows = headlines::readme(report).into_iter().map(|row| {
        let [ottla, kafka] = [&row.ottla, &row.kafka].map(|sample| number(sample.median()));
        format!("| {} | {ottla} | {kafka} | {} |", row.marked_name(), row.ratio_text())
    });
    replace_table(&mut lines, &format!("on {} cores", cores()), HEADLINES, rows)?;
    Ok(lines.join("\n") + "\n")
}

fn read(path: &Path) -> Result<Vec<String>> {
    let text = fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
    Ok(text.lines().map(str::to_owned).collect())
}

fn replace_clients(lines: &mut Vec<String>, report: &Report) -> Result<()> {
    replace_line(lines, "Last run of the clients: ", &format!("{}, on {}.", report.date, report.machine))?;
    let rows = report.clients.iter().map(|[cells @ .., _part]| format!("| {} |", cells.join(" | ")));
    replace_table(lines, "load", CLIENTS, rows)
}

fn replace_line(lines: &mut [String], key: &str, value: &str) -> Result<()> {
    let line = lines.iter_mut().find(|line| line.starts_with(key));
    *line.with_context(|| format!("no line of the page begins with '{key}'"))? = format!("{key}{value}");
    Ok(())
}

fn replace_table(
    lines: &mut Vec<String>,
    title: &str,
    head: &str,
    rows: impl Iterator<Item = String>,
) -> Result<()> {
    let first = lines.windows(2).position(|two| two[0].ends_with(head) && two[1].starts_with('|'));
    let first = first.with_context(|| format!("no table has the columns {head}"))?;
    let count = lines[first..].iter().take_while(|line| line.starts_with('|')).count();
    lines[first] = format!("| {title} {head}");
    lines.splice(first + 2..first + count, rows);
    Ok(())
}
