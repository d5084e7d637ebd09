//! Tasks, and the lists in which messages and records have them.

use std::collections::BTreeMap;

use ottla_protocol::wire::Str;

/// One partition of a subtopology's inputs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TaskId {
    pub subtopology: Str,
    pub partition: i32,
}

/// What a member does for a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// It processes the records.
    Active,
    /// It keeps a copy of the state.
    Standby,
    /// It builds a copy of the state in order to become active. The assignor never asks for that.
    Warmup,
}

impl Role {
    /// In the order of the lists in messages and records.
    pub(super) const ALL: [Self; 3] = [Self::Active, Self::Standby, Self::Warmup];
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Task {
    pub id: TaskId,
    pub role: Role,
}

/// One list for each role, with an entry for each subtopology. `entry` gets its id and the partitions.
pub(super) fn lists<'a, T>(
    tasks: impl IntoIterator<Item = &'a Task>,
    entry: impl Fn(Role, Str, Vec<i32>) -> T,
) -> [Vec<T>; 3] {
    let mut partitions: BTreeMap<(Role, &Str), Vec<i32>> = BTreeMap::new();
    for Task { id, role } in tasks {
        partitions.entry((*role, &id.subtopology)).or_default().push(id.partition);
    }
    let mut lists = [Vec::new(), Vec::new(), Vec::new()];
    for ((role, subtopology), partitions) in partitions {
        lists[role as usize].push(entry(role, subtopology.clone(), partitions));
    }
    lists
}

/// The entries of the three lists, with their roles.
pub(super) fn entries<T>(lists: [&[T]; 3]) -> impl Iterator<Item = (Role, &T)> {
    Role::ALL.into_iter().zip(lists).flat_map(|(role, list)| list.iter().map(move |entry| (role, entry)))
}

/// The tasks of one entry.
pub(super) fn of_entry(role: Role, subtopology: Str, partitions: &[i32]) -> impl Iterator<Item = Task> {
    let id = move |partition: &i32| TaskId { subtopology: subtopology.clone(), partition: *partition };
    partitions.iter().map(move |partition| Task { id: id(partition), role })
}
