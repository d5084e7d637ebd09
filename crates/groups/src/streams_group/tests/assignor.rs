//! The task assignor.

use std::collections::BTreeSet;

use ottla_test_support::script::Rng;

use super::super::assignor::{AssignorMember, assign};
use super::super::tasks::{Role, Task, TaskId};

fn id(subtopology: usize, partition: i32) -> TaskId {
    TaskId { subtopology: subtopology.to_string().into(), partition }
}

/// The tasks of subtopologies with these sizes. Those with even numbers have state.
fn tasks(counts: &[i32]) -> Vec<(TaskId, bool)> {
    let parts = counts.iter().enumerate();
    parts.flat_map(|(part, count)| (0..*count).map(move |p| (id(part, p), part % 2 == 0))).collect()
}

fn members<'a>(processes: &[&'a str], before: &[Vec<Task>]) -> Vec<AssignorMember<'a>> {
    let tasks = before.iter().cloned().chain(std::iter::repeat(Vec::new()));
    let member = |(process_id, tasks): (&&'a str, _)| AssignorMember { process_id, tasks, offsets: &[] };
    processes.iter().zip(tasks).map(member).collect()
}

fn with_role(tasks: &[Task], role: Role) -> BTreeSet<&TaskId> {
    tasks.iter().filter(|task| task.role == role).map(|task| &task.id).collect()
}

#[test]
fn each_subtopology_is_spread_also_when_a_member_joins() {
    let tasks = tasks(&[2, 2]);
    let alone = assign(&members(&["p"], &[]), &tasks, 0);
    for before in [&[][..], &alone] {
        for member in assign(&members(&["p", "q"], before), &tasks, 0) {
            assert_ne!(member[0].id.subtopology, member[1].id.subtopology);
        }
    }
}

#[test]
fn the_tasks_of_a_member_that_has_left_go_to_their_standbys() {
    let tasks = tasks(&[3]);
    let task = |partition, role| Task { id: id(0, partition), role };
    let before = [vec![task(0, Role::Active)], vec![], vec![task(1, Role::Standby)]];
    let after = assign(&members(&["p", "q", "r"], &before), &tasks, 0);
    assert_eq!(after, [[task(0, Role::Active)], [task(2, Role::Active)], [task(1, Role::Active)]]);
}

#[test]
fn a_task_goes_to_the_process_with_most_of_its_state() {
    let (behind, ahead) = ([(id(0, 0), 5)], [(id(0, 0), 90)]);
    let mut members = members(&["p", "q", "r"], &[]);
    (members[1].offsets, members[2].offsets) = (&behind, &ahead);
    let counts: Vec<usize> = assign(&members, &tasks(&[1]), 0).iter().map(Vec::len).collect();
    assert_eq!(counts, [0, 0, 1]);
}

#[test]
fn random_groups_get_complete_balanced_and_sticky_assignments() {
    const PROCESSES: [&str; 5] = ["p", "q", "r", "s", "t"];
    for seed in 0..500 {
        let mut rng = Rng::new(seed);
        let tasks = tasks(&[(); 3].map(|()| rng.below(12) as i32));
        let replicas = rng.below(3) as usize;
        let (mut processes, mut before) = (Vec::new(), Vec::<Vec<Task>>::new());
        for _ in 0..12 {
            if processes.len() > 1 && rng.below(3) == 0 {
                let leaving = rng.below(processes.len() as u64) as usize;
                processes.remove(leaving);
                before.remove(leaving);
            } else {
                processes.push(PROCESSES[rng.below(5) as usize]);
                before.push(Vec::new());
            }
            let after = assign(&members(&processes, &before), &tasks, replicas);
            let distinct = processes.iter().collect::<BTreeSet<_>>().len();
            for (id, is_stateful) in &tasks {
                let holders = |role| {
                    let all = processes.iter().zip(&after);
                    all.filter(move |(_, own)| with_role(own, role).contains(id)).map(|(process, _)| process)
                };
                let standbys = if *is_stateful { replicas.min(distinct - 1) } else { 0 };
                assert_eq!((holders(Role::Active).count(), holders(Role::Standby).count()), (1, standbys));
                let places: BTreeSet<_> = holders(Role::Active).chain(holders(Role::Standby)).collect();
                assert_eq!(places.len(), 1 + standbys, "seed {seed}: a process has {id:?} twice");
            }
            let share = tasks.len() / processes.len();
            for (old, new) in before.iter().zip(&after) {
                let (old, new) = (with_role(old, Role::Active), with_role(new, Role::Active));
                assert!((share..=share + 1).contains(&new.len()), "seed {seed}: unbalanced");
                assert!(old.is_subset(&new) || new.is_subset(&old), "seed {seed}: tasks were swapped");
            }
            before = after;
        }
    }
}
