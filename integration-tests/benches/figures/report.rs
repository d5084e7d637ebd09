//! Prints figures, and keeps the page and its chart up to date with each one. The text of the page and the names and
//! order of its rows are written by hand: a row begins with its name and ends with the part that measures it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::chart;

const MACHINE: &str = "Machine: ";
const DATE: &str = "Last run: ";
const MISSING: &str = "-";
/// Name, Ottla, Kafka, ratio and part. The other table has no ratio.
const KAFKA_COLUMNS: usize = 5;

/// Which way a figure is better.
#[derive(Clone, Copy)]
pub enum Better {
    Higher,
    Lower,
}

pub struct Report {
    /// `None` only prints.
    path: Option<PathBuf>,
    lines: Vec<String>,
}

impl Report {
    pub fn open(path: Option<&Path>) -> Result<Report> {
        let read =
            |path| fs::read_to_string(path).with_context(|| format!("reading {}", Path::display(path)));
        let text = path.map(read).transpose()?.unwrap_or_default();
        Ok(Report { path: path.map(Path::to_owned), lines: text.lines().map(str::to_owned).collect() })
    }

    /// Empties the rows of a part, so that a failure leaves no old figure under a new date; and all rows if they are of
    /// another machine.
    pub fn begin(&mut self, part: &str) {
        println!("{part}");
        let part = format!("`{part}`");
        let is_own = |line: &str| cells(line).last() == Some(&part.as_str());
        if !self.lines.iter().any(|line| is_own(line)) {
            return;
        }
        let machine = format!("{MACHINE}{}.", machine());
        let is_same_machine = self.lines.contains(&machine);
        for line in &mut self.lines {
            if line.starts_with(MACHINE) {
                line.clone_from(&machine);
            } else if line.starts_with(DATE) {
                *line = format!("{DATE}{}.", output("date", &["-u", "+%Y-%m-%d"]));
            } else if let [name, figures @ .., last] = &cells(line)[..]
                && !figures.is_empty()
                && last.starts_with('`')
                && (is_own(line) || !is_same_machine)
            {
                *line = format!("| {name} | {} | {last} |", vec![MISSING; figures.len()].join(" | "));
            }
        }
        self.write();
    }

    /// A row of the table against Kafka. The ratio is above 1 where Ottla is better.
    pub fn beside_kafka(&mut self, name: &str, [ottla, kafka]: [f64; 2], better: Better) {
        let ratio = match better {
            Better::Higher => ottla / kafka,
            Better::Lower => kafka / ottla,
        };
        let ratio = if ratio < 0.995 { format!("**{ratio:.2}**") } else { format!("{ratio:.2}") };
        self.row(name, &[&number(ottla), &number(kafka), &ratio]);
    }

    /// Fills a row from the left.
    pub fn row(&mut self, name: &str, figures: &[&str]) {
        println!("  {name}: {}", figures.join(" | "));
        if self.path.is_none() {
            return;
        }
        // The number with which a name begins is an option.
        let key = |name: &str| name.trim_start_matches(|c: char| c.is_ascii_digit() || c == ',').to_owned();
        let is_named = |line: &&mut String| cells(line).first().is_some_and(|old| key(old) == key(name));
        let line = self.lines.iter_mut().find(is_named);
        let line = line.unwrap_or_else(|| panic!("the page has no row \"{name}\""));
        let mut row = cells(line);
        row[0] = name;
        row[1..=figures.len()].copy_from_slice(figures);
        *line = format!("| {} |", row.join(" | "));
        self.write();
    }

    fn write(&self) {
        let Some(path) = &self.path else { return };
        let rows = self.lines.iter().map(|line| cells(line)).filter(|row| row.len() == KAFKA_COLUMNS);
        let ratios: Vec<_> =
            rows.filter_map(|row| Some((row[0], row[3].trim_matches('*').parse().ok()?))).collect();
        fs::write(path, self.lines.join("\n") + "\n").expect("the page can be written");
        fs::write(path.with_extension("svg"), chart::svg(&ratios)).expect("the chart can be written");
    }
}

/// Empty unless the line is a row of a table.
fn cells(line: &str) -> Vec<&str> {
    let inner = line.strip_prefix("| ").and_then(|line| line.strip_suffix(" |"));
    inner.map(|inner| inner.split(" | ").collect()).unwrap_or_default()
}

/// With fewer decimals the larger it is, and commas between thousands.
pub fn number(value: f64) -> String {
    if value < 10.0 {
        return format!("{value:.2}");
    }
    if value < 100.0 {
        return format!("{value:.1}");
    }
    count(value.round() as u64)
}

/// With commas between thousands.
pub fn count(value: u64) -> String {
    if value < 1_000 { value.to_string() } else { format!("{},{:03}", count(value / 1_000), value % 1_000) }
}

fn output(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    output.map(|o| String::from_utf8_lossy(&o.stdout).trim().to_owned()).unwrap_or_default()
}

/// The value after `key` in the first line that begins with it.
fn field(path: &str, key: &str) -> String {
    let text = fs::read_to_string(path).unwrap_or_default();
    let line = text.lines().find(|line| line.starts_with(key)).unwrap_or_default();
    line.split_once(':').map(|(_, value)| value.trim().to_owned()).unwrap_or_default()
}

fn machine() -> String {
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    let kib: u64 = field("/proc/meminfo", "MemTotal").trim_end_matches(" kB").parse().unwrap_or(0);
    let data = ottla_integration_tests::work_directory();
    let disk = output("df", &["--output=fstype", &data.to_string_lossy()]);
    format!(
        "{}, {cores} cores, {} GiB, {}, Linux {}",
        field("/proc/cpuinfo", "model name"),
        kib.div_ceil(1 << 20),
        disk.lines().last().unwrap_or_default(),
        output("uname", &["-r"])
    )
}
