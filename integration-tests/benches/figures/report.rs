//! Prints figures, and keeps the page, its chart and the README's table up to date with each one. The text of the page and
//! the order of its rows are written by hand: a row begins with its name and ends with the part that measures it. A new
//! row follows the others of its part, or ends its table.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::chart;
use crate::headlines::{self, Compared};

const MACHINE: &str = "Machine: ";
const DATE: &str = "Last run: ";
const MISSING: &str = "-";
/// Name, Ottla, Kafka, ratio and part.
const KAFKA_COLUMNS: usize = 5;
/// Name, Ottla, what it is compared with, and part.
const OTHER_COLUMNS: usize = 4;

/// Which way a figure is better.
#[derive(Clone, Copy)]
pub enum Better {
    Higher,
    Lower,
}

pub struct Report {
    /// `None` only prints.
    path: Option<PathBuf>,
    readme: Option<PathBuf>,
    lines: Vec<String>,
    /// The last cell of the rows of the part that runs.
    part: String,
}

impl Report {
    pub fn open(path: Option<&Path>, readme: Option<&Path>) -> Result<Report> {
        let read =
            |path| fs::read_to_string(path).with_context(|| format!("reading {}", Path::display(path)));
        let text = path.map(read).transpose()?.unwrap_or_default();
        if let Some(readme) = readme {
            let has_table = headlines::replace(&read(readme)?, &[], cores()).is_some();
            ensure!(has_table, "{} has no table of figures", readme.display());
        }
        let [path, readme] = [path, readme].map(|path| path.map(Path::to_owned));
        Ok(Report { path, readme, lines: text.lines().map(str::to_owned).collect(), part: String::new() })
    }

    /// Empties the rows of a part, so that a failure leaves no old figure under a new date; and all rows if they are of
    /// another machine.
    pub fn begin(&mut self, part: &str, has_rows: bool) {
        println!("{part}");
        self.part = format!("`{part}`");
        if !has_rows {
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
                && (*last == self.part || !is_same_machine)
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
        self.fill(name, &[&number(ottla), &number(kafka), &ratio], KAFKA_COLUMNS);
    }

    /// Fills a row from the left. A new one goes to the table without Kafka.
    pub fn row(&mut self, name: &str, figures: &[&str]) {
        self.fill(name, figures, OTHER_COLUMNS);
    }

    fn fill(&mut self, name: &str, figures: &[&str], columns: usize) {
        println!("  {name}: {}", figures.join(" | "));
        if self.path.is_none() {
            return;
        }
        // The number with which a name begins is an option.
        let key = |name: &str| name.trim_start_matches(|c: char| c.is_ascii_digit() || c == ',').to_owned();
        let is_named = |line: &String| cells(line).first().is_some_and(|old| key(old) == key(name));
        let index = self.lines.iter().position(is_named).unwrap_or_else(|| self.add_row(columns));
        let mut row = cells(&self.lines[index]);
        row[0] = name;
        row[1..=figures.len()].copy_from_slice(figures);
        self.lines[index] = format!("| {} |", row.join(" | "));
        self.write();
    }

    /// Adds an empty row to the table with this many columns, and returns the index of its line.
    fn add_row(&mut self, columns: usize) -> usize {
        let is_in_table = |line: &String| cells(line).len() == columns;
        let is_own = |line: &String| is_in_table(line) && cells(line)[columns - 1] == self.part;
        let last = self.lines.iter().rposition(is_own).or_else(|| self.lines.iter().rposition(is_in_table));
        let index = last.expect("the page has both tables") + 1;
        self.lines.insert(index, format!("| {} | {} |", vec![MISSING; columns - 1].join(" | "), self.part));
        index
    }

    fn write(&self) {
        let Some(path) = &self.path else { return };
        let rows: Vec<_> = self.lines.iter().filter_map(|line| compared(line)).collect();
        let ratios: Vec<_> = rows.iter().map(|row| (row.cells[0], row.ratio)).collect();
        fs::write(path, self.lines.join("\n") + "\n").expect("the page can be written");
        fs::write(path.with_extension("svg"), chart::svg(&ratios)).expect("the chart can be written");
        let Some(readme) = &self.readme else { return };
        // Read each time, since somebody may edit it during the run.
        let text = fs::read_to_string(readme).expect("the README can be read");
        let text = headlines::replace(&text, &rows, cores()).expect("the README still has its table");
        fs::write(readme, text).expect("the README can be written");
    }
}

/// `None` unless the line is a row against Kafka that has figures.
fn compared(line: &str) -> Option<Compared<'_>> {
    let [name, ottla, kafka, ratio, _] = cells(line)[..] else { return None };
    Some(Compared { cells: [name, ottla, kafka, ratio], ratio: ratio.trim_matches('*').parse().ok()? })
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

fn cores() -> usize {
    std::thread::available_parallelism().map_or(0, std::num::NonZero::get)
}

fn machine() -> String {
    let kib: u64 = field("/proc/meminfo", "MemTotal").trim_end_matches(" kB").parse().unwrap_or(0);
    let data = ottla_integration_tests::work_directory();
    let disk = output("df", &["--output=fstype", &data.to_string_lossy()]);
    format!(
        "{}, {} cores, {} GiB, {}, Linux {}",
        field("/proc/cpuinfo", "model name"),
        cores(),
        kib.div_ceil(1 << 20),
        disk.lines().last().unwrap_or_default(),
        output("uname", &["-r"])
    )
}
