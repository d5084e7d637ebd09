//! A writer that uses a table as `sync` does, and the means to run it step by step.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use super::world::{START_DAY, World, encode};
use crate::catalog::TableError;
use crate::columns::{Change, Field, Primitive, Type};
use crate::commit::{Append, Opening, Outcome, Recovery, Table};
use crate::position::{Advance, ReadRecords};
use crate::source::Bounds;

pub type Process = Pin<Box<dyn Future<Output = ()>>>;

/// Returns whether the process has ended.
pub fn advance(process: &mut Process) -> bool {
    process.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

pub fn finish<T>(future: impl Future<Output = T>) -> T {
    let mut future = Box::pin(future);
    for _ in 0..20_000 {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
    }
    panic!("violation: the writer makes no progress");
}

/// A few records need a new column each.
pub fn column_name(partition: i64, offset: i64) -> Option<String> {
    matches!(offset, 2 | 9).then(|| format!("field_{partition}_{offset}"))
}

pub async fn open(world: &Arc<World>, recovery: Option<Recovery>) -> Result<Table, TableError> {
    Table::open(&world.warehouse(), "orders", "orders", Opening { recovery, is_upsert: false }).await
}

/// Writes the next records of one partition. Returns `None` if the table has all records.
pub async fn stage(world: &World, table: &Table) -> Result<Option<Append>, TableError> {
    let (base, first, topic) = (table.state(), world.below(2) as i32, world.get().topic);
    let mut position = base.position.clone().unwrap_or_default();
    let is_behind =
        |id: &i32| position.partitions().get(id).map_or(0, |it| it.next_offset) < topic[*id as usize];
    let Some(id) = [first, 1 - first].into_iter().find(is_behind) else { return Ok(None) };
    let partition = position.observe(id, Bounds { start: 0, stable: 0, end: 0 });
    let end = topic[id as usize].min(partition.next_offset + 1 + world.below(2) as i64);
    let (mut days, mut columns) = (BTreeMap::<_, Vec<_>>::new(), None);
    for offset in partition.next_offset..end {
        let column = column_name(id.into(), offset).map_or(0, |name| {
            let (mut schema, last_column_id) = (base.columns.schema().clone(), base.last_column_id + 1);
            if let Some(field) = schema.fields.iter().find(|field| field.name == name) {
                return field.id;
            }
            schema.fields.push(Field::optional(last_column_id, &name, Type::Primitive(Primitive::Int)));
            let mapping = base
                .columns
                .change()
                .map_or_else(|| world.get().table().properties["ottla.columns"].clone(), |it| it.mapping);
            columns = Some(Change { schema: Some(schema), last_column_id, mapping, properties: Vec::new() });
            last_column_id
        });
        let day = (offset != 4).then_some(START_DAY + (offset / 1440) as i32);
        days.entry(day).or_default().push([id.into(), offset, column.into()]);
    }
    let records = Some(ReadRecords { last_offset: end - 1, last_checksum: 0, newest_ms: 0 });
    position.advance(id, Advance { next_offset: end, leader_epoch: None, records });
    let mut files = Vec::new();
    for (day, rows) in days {
        files.push(table.write(&encode(&rows, day)).await?);
    }
    Ok(Some(Append { base, files, position, columns }))
}

/// Produces one record, and commits it without maintenance.
pub fn append_one(world: &World, table: &mut Table) -> Result<Outcome, TableError> {
    world.get().topic[0] += 1;
    let append = finish(stage(world, table))?.unwrap();
    finish(table.commit(&append))
}

/// Runs until the table is complete and maintained. After a pause, it restarts with the remedy for a rollback.
pub fn sync(world: &Arc<World>) -> Process {
    let world = world.clone();
    Box::pin(async move {
        let mut recovery = None;
        while let Err(error) = run(&world, recovery).await {
            if let TableError::Paused { remedy, .. } = &error {
                assert!(
                    world.get().oracle().allows_pause && remedy.contains("--recover-position rows"),
                    "violation: {error}"
                );
                recovery = Some(Recovery::Rows);
            }
        }
    })
}

async fn run(world: &Arc<World>, recovery: Option<Recovery>) -> Result<(), TableError> {
    let mut table = open(world, recovery).await?;
    loop {
        let Some(append) = stage(world, &table).await? else {
            while table.maintain().await? {}
            return Ok(());
        };
        let mut clone = table.clone();
        let maintain = async {
            if world.get().delays_responses {
                // Its failures do not stop appends.
                drop(clone.maintain().await);
            }
        };
        let commit = async {
            loop {
                match table.commit(&append).await {
                    Err(TableError::Retry(_)) => {}
                    outcome => return outcome,
                }
            }
        };
        if futures_util::future::join(commit, maintain).await.0? == Outcome::Committed {
            let id = table.state.snapshot_id().unwrap();
            assert!(
                world.get().oracle().snapshots.contains_key(&id),
                "violation: the reported snapshot {id} was never committed"
            );
        }
    }
}

/// Without further faults, a new writer must complete the table.
pub fn heal(world: &Arc<World>) {
    world.get().next_fault = None;
    world.get().deliver_late_requests();
    finish(sync(world));
    let contents = world.get();
    assert_eq!(contents.current().unwrap().ends, contents.topic, "violation: the table is incomplete");
    if !contents.has_catalog {
        let hint = &contents.files["/lake/orders/metadata/version-hint.text"].0;
        assert_eq!(*hint, contents.version.to_string(), "violation: readers see an old version");
    }
}
