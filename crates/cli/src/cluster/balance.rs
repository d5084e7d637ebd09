//! `ottla cluster balance`: describes the cluster to the planner, shows the plan, and has it carried out.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::Args;
use indicatif::HumanBytes;
use ottla_client_sdk::{Admin, Error, TopicPartition};
use serde::Serialize;
use serde_json::json;

use super::planner::{self, Broker, Partition, Plan, Role, TooFewBrokers};
use crate::arguments::Partitions;
use crate::failure::{NotFound, UNHEALTHY};
use crate::moves::directories::Directories;
use crate::moves::plan_file::PlanFile;
use crate::moves::{self, Move, Options, PARALLEL, Throttle};
use crate::output::{Column, OutputWriter, remark};
use crate::session::Session;
use crate::topic;

/// Less than half of a gigabit network.
const THROTTLE: Throttle = Throttle(Some(50 << 20));

/// Arguments of `cluster balance`.
#[derive(Debug, Args)]
pub struct BalanceArgs {
    /// Moves all replicas off these brokers, and no others; they may be dead
    #[arg(long, value_name = "BROKERS", value_parser = topic::brokers)]
    drain: Vec<Partitions>,
    /// Carries the plan out, and waits until that is done
    #[arg(long)]
    execute: bool,
    /// Bytes per second that each broker may send and fetch for the moves, for example 10MiB, or off [default: 50MiB]
    #[arg(long, value_name = "RATE", value_parser = moves::throttle, requires = "execute")]
    throttle: Option<Throttle>,
    /// How many partitions are copied at a time
    #[arg(long, value_name = "COUNT", default_value_t = PARALLEL, value_parser = clap::value_parser!(u16).range(1..=500), requires = "execute")]
    parallel: u16,
    /// Prints the plan as JSON for `ottla topic move --plan` and kafka-reassign-partitions
    #[arg(long, conflicts_with = "execute")]
    print_plan: bool,
}

/// Runs the command.
///
/// # Errors
/// When a broker cannot be drained, and errors that the cluster returns.
pub async fn run(args: BalanceArgs, session: &mut Session) -> Result<ExitCode> {
    let (admin, out) = (session.admin(), &mut session.out);
    let drained: Vec<i32> = args.drain.iter().flat_map(|brokers| brokers.0.iter().copied()).collect();
    if args.execute {
        return moves::until_signal(execute(&args, &drained, &admin, out)).await;
    }
    let ongoing = moves::in_progress(&admin).await?.len();
    if ongoing > 0 {
        bail!(
            "{ongoing} partitions are being moved, so a plan would be out of date: wait with `ottla topic move --wait`, or \
             cancel with `ottla topic move --cancel`"
        );
    }
    let proposal = Survey::take(&admin, &drained).await?.propose()?;
    if args.print_plan {
        out.json(&PlanFile::of(&proposal.moves))?;
        proposal.notes.iter().for_each(|note| remark(note));
    } else {
        proposal.show(out)?;
        if !(proposal.moves.is_empty() && proposal.elections.is_empty()) {
            out.line("nothing was changed; say --execute to do it")?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn execute(
    args: &BalanceArgs,
    drained: &[i32],
    admin: &Admin,
    out: &mut OutputWriter,
) -> Result<ExitCode> {
    let options =
        Options { throttle: args.throttle.unwrap_or(THROTTLE), parallel: args.parallel, elects: true };
    while let ongoing = moves::in_progress(admin).await?
        && !ongoing.is_empty()
    {
        remark(&format!(
            "waiting for {} moves in progress; `ottla topic move --cancel` cancels them",
            ongoing.len()
        ));
        // They may be somebody else's, which the default must not slow down.
        let options = Options { throttle: args.throttle.unwrap_or(Throttle(None)), ..options };
        let code = moves::carry_out(admin, ongoing.into_values().collect(), options).await?;
        if code != ExitCode::SUCCESS {
            return Ok(code);
        }
    }
    let proposal = Survey::take(admin, drained).await?.propose()?;
    let shown = proposal.show(out).and_then(|()| out.flush());
    out.close_on_error(shown);
    if let Some(broker) = proposal.overfull {
        bail!(
            "broker {broker} has too little free space, so nothing was changed: edit the plan of --print-plan, or add disks"
        );
    }
    let moved: BTreeSet<TopicPartition> = proposal.moves.iter().map(Move::place).collect();
    let code = moves::carry_out(admin, [proposal.elections, proposal.moves].concat(), options).await?;
    if code != ExitCode::SUCCESS || drained.is_empty() {
        return Ok(code);
    }
    // Some could not move, or were created meanwhile. Those that have moved may still be listed by a broker that lags.
    let mut left = 0;
    for topic in admin.list_topics().await? {
        let held = topic.partitions.iter().filter(|it| it.replicas.iter().any(|id| drained.contains(id)));
        left += held.filter(|it| !moved.contains(&TopicPartition::new(&topic.name, it.index))).count();
    }
    if left > 0 {
        remark(&format!("ottla: {left} partitions still have replicas to drain: run this again"));
        return Ok(ExitCode::from(UNHEALTHY));
    }
    Ok(code)
}

/// The cluster as the planner sees it, and what is needed to explain its plan.
struct Survey {
    brokers: Vec<Broker>,
    partitions: Vec<Partition>,
    /// For each partition its name, its leader, and whether its preferred leader could lead.
    places: Vec<(TopicPartition, Option<i32>, bool)>,
    /// Of the brokers that report it.
    free_bytes: BTreeMap<i32, i64>,
    notes: Vec<String>,
}

impl Survey {
    async fn take(admin: &Admin, drained: &[i32]) -> Result<Survey> {
        let online = admin.describe_cluster().await?.brokers;
        let fenced = match admin.list_fenced_brokers().await {
            // Older brokers only report those that are online.
            Err(Error::Unsupported { .. }) => Vec::new(),
            fenced => fenced?,
        };
        let (topics, directories) = (admin.list_topics().await?, Directories::ask(admin).await?);
        let role = |id: i32, role| if drained.contains(&id) { Role::Draining } else { role };
        let all = online
            .into_iter()
            .map(|it| (it, Role::Online))
            .chain(fenced.into_iter().map(|it| (it, Role::Offline)));
        let registered: BTreeMap<i32, Broker> = all
            .map(|(it, usual)| (it.id, Broker { id: it.id, rack: it.rack, role: role(it.id, usual) }))
            .collect();
        let mut brokers = registered.clone();
        let (mut partitions, mut places, mut leaderless) = (Vec::new(), Vec::new(), Vec::new());
        for (number, topic) in topics.iter().enumerate() {
            for partition in topic.partitions.iter().filter(|it| !it.replicas.is_empty()) {
                let place = TopicPartition { topic: topic.name.clone(), partition: partition.index };
                let mut is_movable = partition.leader.is_some();
                if !is_movable {
                    leaderless.push(place.clone());
                }
                for &id in partition.replicas.iter().filter(|id| !registered.contains_key(id)) {
                    brokers.insert(id, Broker { id, rack: None, role: role(id, Role::Offline) });
                    // The controller refuses an assignment that names it.
                    is_movable &= drained.contains(&id);
                }
                let (replicas, bytes) = (partition.replicas.clone(), directories.bytes(&place));
                places.push((place, partition.leader, partition.in_sync_replicas.contains(&replicas[0])));
                partitions.push(Partition { topic: number, replicas, bytes, is_movable });
            }
        }
        if let Some(id) = drained.iter().find(|id| !brokers.contains_key(id)) {
            bail!(NotFound(format!(
                "there is no broker {id}, and no replica on one: `ottla cluster` shows all brokers"
            )));
        }
        let mut notes = Vec::new();
        for Broker { id, .. } in brokers.values().filter(|broker| broker.role == Role::Offline) {
            let effect = if registered.contains_key(id) {
                "it gets no replicas, and keeps its own"
            } else {
                "its partitions cannot move"
            };
            notes.push(format!("broker {id} is offline, so {effect}: start it, or say --drain {id}"));
        }
        if let Some(place) = leaderless.first() {
            let count = leaderless.len();
            notes.push(format!(
                "{count} partitions cannot move, since they have no leader to copy from, for example {place}"
            ));
        }
        if registered.values().any(|it| it.rack.is_some()) && registered.values().any(|it| it.rack.is_none())
        {
            notes.push("some brokers have no broker.rack: together they count as one rack".to_owned());
        }
        let mut free_bytes = BTreeMap::new();
        for directory in &directories.all {
            if let Some(bytes) = directory.usable_bytes {
                let free: &mut i64 = free_bytes.entry(directory.broker).or_default();
                *free = free.saturating_add(bytes);
            }
        }
        Ok(Survey { brokers: brokers.into_values().collect(), partitions, places, free_bytes, notes })
    }

    fn propose(mut self) -> Result<Proposal> {
        let plan = planner::plan(&self.brokers, &self.partitions).or_else(|TooFewBrokers(index)| {
            let (place, replicas) = (&self.places[index].0, self.partitions[index].replicas.len());
            let left = self.brokers.iter().filter(|broker| broker.role == Role::Online).count();
            bail!(
                "{place} has {replicas} replicas, but only {left} online brokers would remain: add a broker, or lower the \
                 number with `ottla topic move {} --to BROKERS --replicas COUNT`",
                place.topic
            )
        })?;
        let is_draining = self.brokers.iter().any(|broker| broker.role == Role::Draining);
        let mut notes = std::mem::take(&mut self.notes);
        notes.extend(self.shortfalls(&plan, is_draining));
        let row =
            |it: &Broker| (it.id, BrokerRow { broker: it.id, rack: it.rack.clone(), ..BrokerRow::default() });
        let mut rows: BTreeMap<i32, BrokerRow> = self.brokers.iter().map(row).collect();
        let (mut moves, mut elections, mut copies, mut bytes) = (Vec::new(), Vec::new(), 0, 0);
        for ((partition, (place, leader, may_lead)), to) in
            self.partitions.iter().zip(&self.places).zip(plan.replicas)
        {
            let one = Move::new(place, partition.replicas.clone(), to);
            let is_elected = one.changes_anything() || (*may_lead && !is_draining);
            let next_leader = if is_elected { Some(one.to[0]) } else { *leader };
            for id in &one.from {
                let row = rows.get_mut(id).expect("all brokers of replicas are known");
                row.replicas += 1;
                row.leaders += usize::from(*leader == Some(*id));
                row.bytes += partition.bytes;
            }
            for id in &one.to {
                let row = rows.get_mut(id).expect("the planner names known brokers");
                row.replicas_after += 1;
                row.leaders_after += usize::from(next_leader == Some(*id));
                row.bytes_after += partition.bytes;
            }
            copies += one.adding().count();
            bytes += one.adding().map(|_| partition.bytes).sum::<i64>();
            if one.changes_anything() {
                moves.push(one);
            } else if next_leader != *leader {
                elections.push(one);
            }
        }
        let lacks_space = |row: &&BrokerRow| {
            self.free_bytes.get(&row.broker).is_some_and(|free| row.bytes_after - row.bytes > *free)
        };
        let overfull = rows.values().find(lacks_space).map(|row| row.broker);
        notes.extend(overfull.map(|id| format!("broker {id} would get more bytes than its disks have free")));
        Ok(Proposal {
            moves,
            elections,
            copies,
            bytes,
            brokers: rows.into_values().collect(),
            overfull,
            notes,
        })
    }

    /// What the plan does not achieve, and why.
    fn shortfalls(&self, plan: &Plan, is_draining: bool) -> Vec<String> {
        if is_draining {
            let count = plan.lose_racks;
            let note =
                format!("{count} partitions will span fewer racks, since no broker is left in one of theirs");
            return (count > 0).then_some(note).into_iter().collect();
        }
        let has_racks = self.brokers.iter().any(|broker| broker.rack != self.brokers[0].rack);
        let why = |usual: &str| match has_racks && !plan.are_replicas_even {
            true => "each partition has to span as many racks as it can, and racks differ in size".to_owned(),
            false => usual.to_owned(),
        };
        let all = [
            (plan.are_replicas_even, "replicas", why("some cannot move")),
            (
                plan.are_leaders_even,
                "leaders",
                "only a broker with a replica can lead, and no replica can be swapped for that".to_owned(),
            ),
            (plan.are_bytes_even, "bytes", why("partitions differ too much in size for any swap to help")),
        ];
        let uneven = all.into_iter().filter(|(is_even, ..)| !is_even);
        uneven.map(|(_, what, why)| format!("{what} stay uneven: {why}")).collect()
    }
}

/// A broker before and after the plan.
#[derive(Default, Serialize)]
struct BrokerRow {
    broker: i32,
    rack: Option<String>,
    replicas: usize,
    replicas_after: usize,
    leaders: usize,
    leaders_after: usize,
    bytes: i64,
    bytes_after: i64,
}

/// A row of JSON, with what kind it is.
#[derive(Serialize)]
struct OfKind<T> {
    kind: &'static str,
    #[serde(flatten)]
    row: T,
}

struct Proposal {
    moves: Vec<Move>,
    /// Partitions that stay, but are not led by their preferred replica.
    elections: Vec<Move>,
    /// How many replicas are copied, and their size.
    copies: usize,
    bytes: i64,
    brokers: Vec<BrokerRow>,
    /// A broker whose disks are too small for the plan.
    overfull: Option<i32>,
    notes: Vec<String>,
}

impl Proposal {
    fn show(&self, out: &mut OutputWriter) -> std::io::Result<()> {
        if out.is_json() {
            self.moves.iter().try_for_each(|row| out.json(&OfKind { kind: "move", row }))?;
        } else if !self.moves.is_empty() {
            moves::show(&self.moves, out)?;
            out.line("")?;
        }
        let columns = [
            Column::new("broker", "BROKER"),
            Column::new("rack", "RACK"),
            Column::new("replicas", "REPLICAS"),
            Column::new("replicas_after", "AFTER"),
            Column::new("leaders", "LEADERS"),
            Column::new("leaders_after", "AFTER"),
            Column::new("bytes", "BYTES"),
            Column::new("bytes_after", "AFTER"),
        ];
        let rows: Vec<_> = self.brokers.iter().map(|row| OfKind { kind: "broker", row }).collect();
        out.rows(&columns, &rows, "no brokers")?;
        for note in &self.notes {
            out.done(&json!({"kind": "note", "text": note}), note)?;
        }
        let (moves, elections, copies, bytes) =
            (self.moves.len(), self.elections.len(), self.copies, self.bytes);
        let mut sentence = match moves {
            0 => "nothing moves".to_owned(),
            _ => format!(
                "{moves} partitions change; {copies} replicas with {} are copied",
                HumanBytes(bytes.unsigned_abs())
            ),
        };
        if elections > 0 {
            sentence += &format!("; {elections} partitions only return to their preferred leader");
        }
        let row = json!({"kind": "summary", "moves": moves, "copies": copies, "bytes": bytes, "elections": elections});
        out.done(&row, &sentence)
    }
}
