//! Prints the figures of one run, and collects them for the page. They can be saved, so that a run that has failed can be resumed.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use ottla_integration_tests::broker;
use serde_json::json;

use crate::pairs;
use crate::sample::Sample;
use crate::starvation::WAITING_THREADS_MAX;
use crate::turns::{Measured, PAIRINGS, Role};

/// Which way a figure is better.
#[derive(Clone, Copy)]
pub enum Better {
    Higher,
    Lower,
}

impl Better {
    /// How many times better `own` is in each round.
    fn ratios(self, own: &Sample, other: &Sample) -> Sample {
        match self {
            Better::Higher => own.over(other),
            Better::Lower => other.over(own),
        }
    }
}

/// A row of the table against Kafka.
pub struct Compared {
    pub part: String,
    pub name: String,
    pub ottla: Sample,
    pub kafka: Sample,
    /// Above 1 where Ottla is better.
    pub ratio: Sample,
    /// Kafka's threads that waited for a core.
    waiting: f64,
}

impl Compared {
    fn is_starved(&self) -> bool {
        self.waiting > WAITING_THREADS_MAX
    }

    pub fn is_loss(&self) -> bool {
        self.ratio.median() < 1.0
    }

    /// Whether Ottla is better in every round, and by more than a tenth in the median.
    pub fn is_clear_win(&self) -> bool {
        self.ratio.median() > 1.1 && self.ratio.0.iter().all(|ratio| *ratio > 1.0)
    }

    pub fn marked_name(&self) -> String {
        format!("{}{}", self.name, if self.is_starved() { " †" } else { "" })
    }

    pub fn ratio_text(&self) -> String {
        if self.is_loss() { format!("**{}**", self.ratio) } else { self.ratio.to_string() }
    }
}

#[derive(Default)]
pub struct Report {
    pub machine: String,
    pub date: String,
    /// The checksum of the measured broker.
    program: u32,
    pub compared: Vec<Compared>,
    /// Name, Ottla, what it is compared with, and part.
    pub others: Vec<[String; 4]>,
    /// Name, the client crate, rust-rdkafka, franz-go, and part.
    pub clients: Vec<[String; 5]>,
    /// The parts that have ended without a failure.
    pub finished: Vec<String>,
    /// The parts that `--resume` has run.
    pub resumed: Vec<String>,
    /// The rows in which Ottla and the baseline differ by more than a tenth.
    pub unequal: Vec<String>,
    /// The part that runs.
    part: String,
}

impl Report {
    pub fn new() -> Result<Report> {
        let program = crc_fast::crc32_iscsi(&fs::read(broker::binary())?);
        Ok(Report {
            machine: machine(),
            date: output("date", &["-u", "+%Y-%m-%d"]),
            program,
            ..Report::default()
        })
    }

    pub fn save(&self, path: &Path) -> Result<()> {
        let row = |it: &Compared| json!([it.part, it.name, it.ottla.0, it.kafka.0, it.ratio.0, it.waiting]);
        let compared: Vec<_> = self.compared.iter().map(row).collect();
        let all = json!([
            self.machine,
            self.date,
            self.program,
            compared,
            self.others,
            self.clients,
            self.finished,
            self.resumed
        ]);
        fs::write(path, all.to_string()).with_context(|| format!("writing {}", path.display()))
    }

    /// Fails unless the saved run is of this machine and this broker.
    pub fn load(path: &Path) -> Result<Report> {
        let text = fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
        let (machine, date, program, compared, others, clients, finished, resumed) =
            serde_json::from_str::<(_, _, _, Vec<_>, _, _, _, _)>(&text)?;
        let row = |(part, name, ottla, kafka, ratio, waiting)| Compared {
            part,
            name,
            ottla: Sample(ottla),
            kafka: Sample(kafka),
            ratio: Sample(ratio),
            waiting,
        };
        let compared = compared.into_iter().map(row).collect();
        let saved = Report {
            machine,
            date,
            program,
            compared,
            others,
            clients,
            finished,
            resumed,
            ..Report::default()
        };
        let now = Report::new()?;
        ensure!(saved.machine == now.machine, "the last run was on another machine");
        ensure!(saved.program == now.program, "the last run measured another ottla-broker");
        Ok(saved)
    }

    pub fn has_finished(&self, part: &str) -> bool {
        self.finished.iter().any(|finished| finished == part)
    }

    /// Forgets the rows of an earlier attempt at this part.
    pub fn begin(&mut self, part: &str) {
        println!("{part}");
        self.compared.retain(|row| row.part != part);
        self.others.retain(|[.., of]| of != part);
        self.clients.retain(|[.., of]| of != part);
        part.clone_into(&mut self.part);
    }

    /// Adds one row against Kafka. `waiting` is the number of Kafka's threads that waited for a processor.
    pub fn add_compared(&mut self, name: String, [ottla, kafka]: [Sample; 2], better: Better, waiting: f64) {
        let ratio = better.ratios(&ottla, &kafka);
        let row = Compared { part: self.part.clone(), name, ottla, kafka, ratio, waiting };
        println!(
            "  {}: {} | Kafka {} | {} | {waiting:.2} threads waited",
            row.marked_name(),
            row.ottla,
            row.kafka,
            row.ratio_text()
        );
        self.compared.push(row);
    }

    /// Adds a row against Kafka for each variant that was measured. The baseline is only printed.
    pub fn beside_kafka(&mut self, name: &str, measured: &Measured, better: Better) {
        for (variant, own, other) in PAIRINGS {
            let [Some(ottla), Some(kafka)] = [own, other].map(|role| measured.values.get(&role).cloned())
            else {
                continue;
            };
            self.add_compared(
                format!("{variant}{name}"),
                [ottla, kafka],
                better,
                measured.waiting[&other].median(),
            );
        }
        if let Some(baseline) = measured.values.get(&Role::Baseline) {
            self.beside_baseline(name, measured.ottla(), baseline, better);
        } else if !measured.values.contains_key(&Role::Kafka) {
            println!("  {name}: {}", measured.ottla());
        }
    }

    /// Only prints the comparison with another build.
    pub fn beside_baseline(&mut self, name: &str, own: &Sample, baseline: &Sample, better: Better) {
        let ratios = better.ratios(own, baseline);
        println!("  {name}: {own} | baseline {baseline} | {ratios}");
        if !pairs::are_equal(&ratios.0) {
            self.unequal.push(name.to_owned());
        }
    }

    /// Adds a row for a figure of [`crate::turns::Pair::measure_with_ceiling`].
    pub fn beside_ceiling(&mut self, name: &str, measured: &Measured, description: &str) {
        let (own, ceiling) = (measured.ottla(), &measured.values[&Role::Ceiling]);
        self.row(name, own, &format!("{ceiling}: {description}; Ottla has {} times that", own.over(ceiling)));
    }

    /// Adds a row to the table without Kafka.
    pub fn row(&mut self, name: &str, ottla: &impl ToString, compared_with: &str) {
        let ottla = ottla.to_string();
        println!("  {name}: {ottla} | {compared_with}");
        self.others.push([name.to_owned(), ottla, compared_with.to_owned(), self.part.clone()]);
    }

    /// The same for a cost, with a sample for each of [`crate::Options::builds`].
    pub fn cost(&mut self, name: &str, builds: &[Sample]) {
        self.row(name, &builds[0], "-");
        if let [own, baseline] = builds {
            self.beside_baseline(name, own, baseline, Better::Lower);
        }
    }

    /// Adds a row to the table of clients, with a sample for each of its first columns.
    pub fn beside_clients(&mut self, name: &str, clients: &[Sample]) {
        let [own, rdkafka, franz] =
            [0, 1, 2].map(|column| clients.get(column).map_or("-".to_owned(), Sample::to_string));
        println!("  {name}: {own} | rust-rdkafka {rdkafka} | franz-go {franz}");
        self.clients.push([name.to_owned(), own, rdkafka, franz, self.part.clone()]);
    }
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

pub fn cores() -> usize {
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
