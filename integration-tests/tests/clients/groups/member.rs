//! A group member with any of the supported clients: a Python, Java or Go process, or librdkafka on a thread of this
//! process. Each reports its events with times of the machine's monotonic clock, which is the same for all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use ottla_integration_tests::{clients, wait_until};
use rustix::time::{ClockId, clock_gettime};
use serde_json::Value;

use super::librdkafka;

/// Clients with support for groups, and the names of their protocols.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Client {
    /// librdkafka with the rdkafka crate, on a thread.
    Librdkafka,
    /// librdkafka with confluent-kafka, in a process.
    Confluent,
    KafkaPython,
    Aiokafka,
    Java,
    FranzGo,
}

/// The value of `group.protocol`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Protocol {
    Classic,
    Consumer,
}

impl Client {
    /// Those that have the strategies `range` and `roundrobin`.
    pub const ALL: [Client; 5] =
        [Client::Librdkafka, Client::Confluent, Client::KafkaPython, Client::Aiokafka, Client::Java];

    /// All assignment strategies that the client supports.
    pub fn strategies(self) -> &'static [&'static str] {
        match self {
            Client::Librdkafka | Client::Confluent => &["range", "roundrobin", "cooperative-sticky"],
            Client::KafkaPython | Client::Java => &["range", "roundrobin", "sticky", "cooperative-sticky"],
            Client::Aiokafka => &["range", "roundrobin", "sticky"],
            Client::FranzGo => &["range", "cooperative-sticky"],
        }
    }

    /// The program for such a member, if its settings are sufficient to start it.
    fn program(self, bootstrap: &str, settings: &Settings) -> Command {
        let script_name = match self {
            Client::Librdkafka => unreachable!("it is a thread"),
            Client::Confluent => "confluent",
            Client::KafkaPython => "kafka-python",
            Client::Aiokafka => "aiokafka",
            Client::Java => return java(bootstrap, settings),
            Client::FranzGo => return with_json(clients::franz("member"), bootstrap, settings),
        };
        let mut python = clients::python_command("member.py");
        python.arg(script_name);
        with_json(python, bootstrap, settings)
    }
}

/// The settings of a member.
#[derive(Clone)]
pub struct Settings {
    pub client: Client,
    pub topic: String,
    pub group: String,
    pub protocol: Protocol,
    /// With the consumer protocol, the broker's assignor.
    pub strategy: String,
    pub instance: Option<String>,
    pub session_ms: u32,
}

impl Settings {
    pub fn new(client: Client, topic: &str, group: &str, strategy: &str) -> Settings {
        Settings {
            client,
            topic: topic.to_owned(),
            group: group.to_owned(),
            protocol: Protocol::Classic,
            strategy: strategy.to_owned(),
            instance: None,
            session_ms: 30_000,
        }
    }

    pub fn consumer_protocol(mut self, assignor: &str) -> Settings {
        assert!(matches!(self.client, Client::Confluent | Client::Java | Client::FranzGo));
        (self.protocol, self.strategy) = (Protocol::Consumer, assignor.to_owned());
        self
    }

    pub fn instance(mut self, id: &str) -> Settings {
        self.instance = Some(id.to_owned());
        self
    }

    pub fn session_ms(mut self, session_ms: u32) -> Settings {
        self.session_ms = session_ms;
        self
    }
}

/// An event that a member has reported.
#[derive(Clone, Debug, PartialEq)]
pub enum EventKind {
    Assigned(Vec<i32>),
    Revoked(Vec<i32>),
    Lost(Vec<i32>),
    /// Partition, first and last offset.
    Got(Vec<(i32, i64, i64)>),
    Committed,
    /// The client gave up.
    Failed(String),
    /// It has left the group, or was killed.
    Ended,
}

/// Whether a member still has the partitions that it reports as revoked.
#[derive(Clone, Copy, PartialEq)]
pub enum Revocations {
    InTime,
    /// It may have been cut off: some clients report a loss as a revocation.
    MaybeLate,
}

#[derive(Clone, Debug)]
pub struct Event {
    pub at_s: f64,
    pub kind: EventKind,
}

/// The events of a member.
#[derive(Clone, Default)]
pub struct EventLog(Arc<Mutex<Vec<Event>>>);

impl EventLog {
    pub fn write(&self, kind: EventKind) {
        self.write_at(now_s(), kind);
    }

    fn write_at(&self, at_s: f64, kind: EventKind) {
        self.0.lock().expect("no panic while held").push(Event { at_s, kind });
    }

    pub fn read(&self) -> Vec<Event> {
        self.0.lock().expect("no panic while held").clone()
    }

    /// The first result of `pick`. Does not copy the events, since this is called repeatedly, even after minutes.
    fn find<T>(&self, pick: impl FnMut(&Event) -> Option<T>) -> Option<T> {
        self.0.lock().expect("no panic while held").iter().find_map(pick)
    }
}

/// The machine's monotonic clock in seconds, like Python's `time.monotonic`.
fn now_s() -> f64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec as f64 + now.tv_nsec as f64 / 1e9
}

enum MemberHandle {
    Process { child: Child, reader: Option<JoinHandle<()>> },
    Thread { stop: Arc<AtomicBool>, thread: Option<JoinHandle<()>> },
    Gone,
}

/// A running member. Dropping it kills it.
pub struct Member {
    pub settings: Settings,
    pub event_log: EventLog,
    handle: MemberHandle,
}

impl Member {
    pub fn start(bootstrap: &str, settings: Settings) -> Member {
        let event_log = EventLog::default();
        let handle = if settings.client == Client::Librdkafka {
            let stop = Arc::new(AtomicBool::new(false));
            let consumer = librdkafka::consumer(bootstrap, &settings, event_log.clone());
            let (stopping, log) = (Arc::clone(&stop), event_log.clone());
            let thread = std::thread::spawn(move || librdkafka::run(consumer, &stopping, &log));
            MemberHandle::Thread { stop, thread: Some(thread) }
        } else {
            spawn(bootstrap, &settings, &event_log)
        };
        Member { settings, event_log, handle }
    }

    /// The partitions that the member has now.
    pub fn owned(&self) -> BTreeSet<i32> {
        let mut owned = BTreeSet::new();
        for event in self.event_log.read() {
            match event.kind {
                EventKind::Assigned(partitions) => owned.extend(partitions),
                EventKind::Revoked(partitions) | EventKind::Lost(partitions) => {
                    owned.retain(|partition| !partitions.contains(partition));
                }
                EventKind::Ended => owned.clear(),
                EventKind::Got(_) | EventKind::Committed | EventKind::Failed(_) => {}
            }
        }
        owned
    }

    /// The times during which the member had partitions: partition, begin and end in seconds. There is no end for those
    /// that it still has. A loss, or the member's end, is noted some time after the partitions were taken away. It is only
    /// certain that it had them until it got the last records whose commit was accepted.
    pub fn ownerships(&self, revocations: Revocations) -> Vec<(i32, f64, f64)> {
        let mut since = BTreeMap::new();
        let mut spans = Vec::new();
        let (mut got_s, mut sure_s) = (0.0, 0.0);
        for Event { at_s, kind } in self.event_log.read() {
            let is_in_time = revocations == Revocations::InTime && matches!(kind, EventKind::Revoked(_));
            let given_back = match kind {
                EventKind::Assigned(partitions) => {
                    partitions.into_iter().for_each(|partition| {
                        since.entry(partition).or_insert(at_s);
                    });
                    continue;
                }
                EventKind::Revoked(partitions) | EventKind::Lost(partitions) => partitions,
                EventKind::Ended => since.keys().copied().collect(),
                EventKind::Got(_) => {
                    got_s = at_s;
                    continue;
                }
                EventKind::Committed => {
                    sure_s = got_s;
                    continue;
                }
                EventKind::Failed(_) => continue,
            };
            for partition in given_back {
                if let Some(begin) = since.remove(&partition) {
                    spans.push((partition, begin, if is_in_time { at_s } else { sure_s }));
                }
            }
        }
        spans.extend(since.into_iter().map(|(partition, begin)| (partition, begin, f64::INFINITY)));
        spans
    }

    /// The partitions that it first lost without being asked to give them up.
    pub fn lost(&self) -> Option<Vec<i32>> {
        self.event_log.find(|event| match &event.kind {
            EventKind::Lost(partitions) => Some(partitions.clone()),
            _ => None,
        })
    }

    /// Times in seconds at which it lost partitions although the coordinator had answered it within half of its session
    /// timeout. So it cannot have timed out.
    pub fn lost_in_touch(&self) -> Vec<f64> {
        let silence_s = f64::from(self.settings.session_ms) / 2000.0;
        let (mut heard_s, mut lost) = (f64::NEG_INFINITY, Vec::new());
        for Event { at_s, kind } in self.event_log.read() {
            match kind {
                EventKind::Assigned(_) | EventKind::Committed => heard_s = at_s,
                EventKind::Lost(partitions) if !partitions.is_empty() && at_s - heard_s < silence_s => {
                    lost.push(at_s)
                }
                EventKind::Lost(_)
                | EventKind::Revoked(_)
                | EventKind::Got(_)
                | EventKind::Failed(_)
                | EventKind::Ended => {}
            }
        }
        lost
    }

    /// Why the client gave up, if it did.
    pub fn failed(&self) -> Option<String> {
        self.event_log.find(|event| match &event.kind {
            EventKind::Failed(text) => Some(text.clone()),
            _ => None,
        })
    }

    /// Asks it to leave the group.
    pub fn ask_to_close(&mut self) {
        match &mut self.handle {
            MemberHandle::Process { child, .. } => {
                let input = child.stdin.as_mut().expect("its input is a pipe");
                // `close` detects a process that has already ended.
                input.write_all(b"close\n").ok();
            }
            MemberHandle::Thread { stop, .. } => stop.store(true, Ordering::Relaxed),
            MemberHandle::Gone => panic!("the member is gone already"),
        }
    }

    /// Makes it leave the group, and waits for that.
    pub fn close(&mut self) {
        self.ask_to_close();
        wait_until(Duration::from_secs(60), "a member that leaves", || self.ended().then_some(()));
        if let Some(text) = self.failed() {
            panic!("a member of {} failed: {text}", self.settings.group);
        }
    }

    /// Whether it has ended by itself. Its events are complete then.
    pub fn ended(&mut self) -> bool {
        match &mut self.handle {
            MemberHandle::Process { child, reader } => {
                let Some(status) = child.try_wait().expect("own child") else { return false };
                reader.take().expect("joined once").join().expect("the reader ends");
                assert!(
                    status.success(),
                    "{:?} of {} ended with {status}",
                    self.settings.client,
                    self.settings.group
                );
            }
            MemberHandle::Thread { thread, .. } => {
                if !thread.as_ref().is_some_and(JoinHandle::is_finished) {
                    return false;
                }
                thread.take().expect("joined once").join().expect("the member ends");
            }
            MemberHandle::Gone => return true,
        }
        self.handle = MemberHandle::Gone;
        self.event_log.write(EventKind::Ended);
        true
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        let MemberHandle::Process { child, reader } = &mut self.handle else {
            panic!("only a process can be killed");
        };
        child.kill().expect("own child");
        child.wait().expect("own child");
        reader.take().expect("joined once").join().expect("the reader ends");
        self.handle = MemberHandle::Gone;
        self.event_log.write(EventKind::Ended);
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        match &mut self.handle {
            MemberHandle::Process { child, .. } => {
                // It may already have ended.
                child.kill().ok();
                child.wait().ok();
            }
            MemberHandle::Thread { stop, .. } => stop.store(true, Ordering::Relaxed),
            MemberHandle::Gone => {}
        }
        if std::thread::panicking() {
            let events = self.event_log.read();
            eprintln!(
                "--- {:?} of {}, the last of {} events ---",
                self.settings.client,
                self.settings.group,
                events.len()
            );
            let told =
                events.iter().filter(|event| !matches!(event.kind, EventKind::Got(_) | EventKind::Committed));
            for event in told.collect::<Vec<_>>().iter().rev().take(20).rev() {
                eprintln!("{:.3} {:?}", event.at_s, event.kind);
            }
        }
    }
}

/// Adds the settings as `member.py` takes them.
fn with_json(mut command: Command, bootstrap: &str, settings: &Settings) -> Command {
    let mut told = serde_json::json!({
        "bootstrap": bootstrap,
        "topic": settings.topic,
        "group": settings.group,
        "protocol": format!("{:?}", settings.protocol).to_lowercase(),
        "strategy": settings.strategy,
        "session_ms": settings.session_ms,
    });
    if let Some(instance) = &settings.instance {
        told["instance"] = instance.as_str().into();
    }
    command.arg(told.to_string());
    command
}

/// The settings of Java's client that belong to the protocol.
fn java_protocol(settings: &Settings) -> Vec<String> {
    if settings.protocol == Protocol::Consumer {
        return vec![
            "group.protocol=consumer".to_owned(),
            format!("group.remote.assignor={}", settings.strategy),
        ];
    }
    let assignor = match settings.strategy.as_str() {
        "range" => "RangeAssignor",
        "roundrobin" => "RoundRobinAssignor",
        "sticky" => "StickyAssignor",
        "cooperative-sticky" => "CooperativeStickyAssignor",
        other => panic!("Java's client has no strategy {other}"),
    };
    vec![
        format!("partition.assignment.strategy=org.apache.kafka.clients.consumer.{assignor}"),
        format!("session.timeout.ms={}", settings.session_ms),
        "heartbeat.interval.ms=300".to_owned(),
    ]
}

fn java(bootstrap: &str, settings: &Settings) -> Command {
    let mut command = clients::java("Member");
    command.arg(&settings.topic).args(java_protocol(settings)).args([
        format!("bootstrap.servers={bootstrap}"),
        format!("group.id={}", settings.group),
        "fetch.max.wait.ms=100".to_owned(),
        "metadata.max.age.ms=1000".to_owned(),
        "enable.auto.commit=false".to_owned(),
    ]);
    command.args(settings.instance.iter().map(|id| format!("group.instance.id={id}")));
    command
}

fn spawn(bootstrap: &str, settings: &Settings, event_log: &EventLog) -> MemberHandle {
    let mut child = settings
        .client
        .program(bootstrap, settings)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the member starts");
    let output = BufReader::new(child.stdout.take().expect("its output is a pipe"));
    let event_log = event_log.clone();
    let reader = std::thread::spawn(move || {
        for line in output.lines() {
            // A killed member may have written an incomplete line.
            let Ok(line) = serde_json::from_str::<Value>(&line.expect("text")) else { break };
            match event_kind(&line) {
                Some(kind) => event_log.write_at(line["at"].as_f64().expect("a time"), kind),
                None => return,
            }
        }
        event_log.write(EventKind::Failed("it ended without having left".to_owned()));
    });
    MemberHandle::Process { child, reader: Some(reader) }
}

fn event_kind(line: &Value) -> Option<EventKind> {
    let partition = |value: &Value| i32::try_from(value.as_i64().expect("a number")).expect("a partition");
    let partitions = || line["partitions"].as_array().expect("a list").iter().map(partition).collect();
    let spans = || {
        let spans = line["records"].as_array().expect("a list").iter();
        let offset = |value: &Value| value.as_i64().expect("an offset");
        spans.map(|span| (partition(&span[0]), offset(&span[1]), offset(&span[2]))).collect()
    };
    match line["event"].as_str().expect("an event has a name") {
        "assigned" => Some(EventKind::Assigned(partitions())),
        "revoked" => Some(EventKind::Revoked(partitions())),
        "lost" => Some(EventKind::Lost(partitions())),
        "got" => Some(EventKind::Got(spans())),
        "committed" => Some(EventKind::Committed),
        "failed" => Some(EventKind::Failed(line["text"].as_str().expect("a text").to_owned())),
        // The last line. The end itself is detected by the process's status.
        "closed" => None,
        other => panic!("a member told {other}"),
    }
}
