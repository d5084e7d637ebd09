//! The task assignor `sticky`: members get equal numbers of tasks, and tasks stay where their state is.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::tasks::{Role, Task, TaskId};

/// The assignor's name in settings and descriptions.
pub(super) const NAME: &str = "sticky";

/// What the assignor knows of a member.
pub(super) struct AssignorMember<'a> {
    /// The members of a process share its state directory, so that a process can have each task only once.
    pub process_id: &'a str,
    /// Its present target.
    pub tasks: Vec<Task>,
    /// How far the state on its disk has got. A process that has restarted has state, but no tasks.
    pub offsets: &'a [(TaskId, i64)],
}

/// The tasks of each member. `tasks` are all that exist, with whether they have state; only those get standby replicas.
pub(super) fn assign(
    members: &[AssignorMember<'_>],
    tasks: &[(TaskId, bool)],
    standby_replicas: usize,
) -> Vec<Vec<Task>> {
    if members.is_empty() {
        return Vec::new();
    }
    let mut placement = Placement::new(members, tasks);
    let all: Vec<usize> = (0..tasks.len()).collect();
    placement.place(Role::Active, all.clone());
    let stateful = all.into_iter().filter(|task| tasks[*task].1);
    let replicas = standby_replicas.min(placement.processes.len() - 1);
    placement.place(Role::Standby, stateful.flat_map(|task| std::iter::repeat_n(task, replicas)).collect());
    placement.assigned
}

/// Why a member is a good place for a task; the best reason first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    Role(Role),
    Offset(Reverse<i64>),
}

struct Process {
    /// By number of tasks.
    members: BTreeSet<(usize, usize)>,
    tasks: usize,
}

/// Orders processes: the tasks of the member that has fewest, then thousandths of tasks per member, then the process.
type Load = (usize, usize, usize);

/// An assignment in the making. Tasks, members and processes are indexes.
struct Placement<'a> {
    tasks: &'a [(TaskId, bool)],
    /// By task: the members that have its state.
    claims: Vec<Vec<(Claim, usize)>>,
    /// By task: the processes that have got it.
    holders: Vec<Vec<usize>>,
    process_of: Vec<usize>,
    processes: Vec<Process>,
    loads: BTreeSet<Load>,
    assigned: Vec<Vec<Task>>,
}

impl<'a> Placement<'a> {
    fn new(members: &[AssignorMember<'_>], tasks: &'a [(TaskId, bool)]) -> Self {
        let indexes: BTreeMap<&TaskId, usize> = tasks.iter().map(|(id, _)| id).zip(0..).collect();
        let mut claims = vec![Vec::new(); tasks.len()];
        let (mut names, mut processes, mut process_of) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (index, member) in members.iter().enumerate() {
            let process = *names.entry(member.process_id).or_insert_with(|| {
                processes.push(Process { members: BTreeSet::new(), tasks: 0 });
                processes.len() - 1
            });
            processes[process].members.insert((0, index));
            process_of.push(process);
            let roles = member.tasks.iter().map(|task| (&task.id, Claim::Role(task.role)));
            let offsets = member.offsets.iter().map(|(id, offset)| (id, Claim::Offset(Reverse(*offset))));
            for (id, claim) in roles.chain(offsets) {
                if let Some(task) = indexes.get(id) {
                    claims[*task].push((claim, index));
                }
            }
        }
        claims.iter_mut().for_each(|claims| claims.sort_unstable());
        let loads = (0..processes.len()).map(|process| (0, 0, process)).collect();
        let (holders, assigned) = (vec![Vec::new(); tasks.len()], vec![Vec::new(); members.len()]);
        Self { tasks, claims, holders, process_of, processes, loads, assigned }
    }

    /// Gives each of `open` to a member, on top of what the members have got already.
    fn place(&mut self, role: Role, mut open: Vec<usize>) {
        let total = open.len() + self.assigned.iter().map(Vec::len).sum::<usize>();
        let share = total / self.assigned.len();
        let above = self.assigned.iter().filter(|tasks| tasks.len() > share).count();
        let mut quota = Quota { share, extra: (total % self.assigned.len()).saturating_sub(above) };

        // In the order of partitions, so that a member with too many tasks gives up some of each subtopology.
        open.sort_by_key(|task| self.tasks[*task].0.partition);
        open.retain(|task| {
            !self.give_to_claimant(*task, role, &mut quota, |_, claim, member| {
                (claim == Claim::Role(role)).then_some(member)
            })
        });
        open.retain(|task| {
            !self.give_to_claimant(*task, role, &mut quota, |this, _, member| {
                Some(this.least_loaded(this.process_of[member]))
            })
        });

        // In the order of subtopologies, so that each is spread. Tasks with state are the heavy ones.
        open.sort_by_key(|task| (!self.tasks[*task].1, *task));
        for task in open {
            let mut processes = self.loads.iter().map(|(_, _, process)| *process);
            let process = processes.find(|process| !self.holders[task].contains(process));
            self.give(
                task,
                role,
                self.least_loaded(process.expect("there are more processes than replicas")),
            );
        }
    }

    /// Gives the task to the first member with room that `choose` names for one of the task's claims.
    fn give_to_claimant(
        &mut self,
        task: usize,
        role: Role,
        quota: &mut Quota,
        choose: impl Fn(&Self, Claim, usize) -> Option<usize>,
    ) -> bool {
        let chosen = self.claims[task].iter().filter_map(|(claim, member)| choose(self, *claim, *member));
        let member = chosen
            .filter(|member| !self.holders[task].contains(&self.process_of[*member]))
            .find(|member| quota.take(self.assigned[*member].len()));
        member.map(|member| self.give(task, role, member)).is_some()
    }

    fn least_loaded(&self, process: usize) -> usize {
        self.processes[process].members.first().expect("a process has a member").1
    }

    fn load(&self, process: usize) -> Load {
        let Process { members, tasks } = &self.processes[process];
        (self.assigned[self.least_loaded(process)].len(), tasks * 1000 / members.len(), process)
    }

    fn give(&mut self, task: usize, role: Role, member: usize) {
        let (index, count) = (self.process_of[member], self.assigned[member].len());
        self.loads.remove(&self.load(index));
        let process = &mut self.processes[index];
        process.members.remove(&(count, member));
        process.members.insert((count + 1, member));
        process.tasks += 1;
        self.assigned[member].push(Task { id: self.tasks[task].0.clone(), role });
        self.holders[task].push(index);
        self.loads.insert(self.load(index));
    }
}

/// Each member may have `share` tasks, and `extra` more members may have one more.
struct Quota {
    share: usize,
    extra: usize,
}

impl Quota {
    /// Takes the room for one more task of a member that has `count`.
    fn take(&mut self, count: usize) -> bool {
        let is_extra = count == self.share && self.extra > 0;
        self.extra -= usize::from(is_extra);
        count < self.share || is_extra
    }
}
