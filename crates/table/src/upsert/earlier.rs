//! Reads cells of the rows that the index knows, also of those that have just been replaced.

use std::collections::HashMap;

use bytes::Bytes;

use super::index::{Entry, Index};
use crate::catalog::TableError;
use crate::columns::Columns;
use crate::commit::Table;
use crate::data::{Cell, read_cells};

pub(super) struct EarlierRows<'a> {
    pub table: &'a Table,
    pub index: &'a Index,
    pub columns: &'a Columns,
    /// The contents of the index's last file, which has not been written yet.
    pub open_file: Bytes,
}

impl EarlierRows<'_> {
    /// The cells of a top-level column that are not null. It downloads that column of each file with one of the rows.
    pub async fn read(&self, column: i32, mut rows: Vec<Entry>) -> Result<HashMap<Entry, Cell>, TableError> {
        let mut cells = HashMap::new();
        let Some(field) = self.columns.schema().fields.iter().find(|field| field.id == column) else {
            return Ok(cells);
        };
        let (mut fields, mut ids) = (vec![field], Vec::new());
        while let Some(field) = fields.pop() {
            ids.push(field.id);
            fields.extend(field.kind.children());
        }
        for (file, rows) in self.index.by_file(&mut rows) {
            let contents = match file.path.as_str() {
                "" => self.open_file.clone(),
                path => self.table.read_columns_at(path, file.bytes, &ids).await?,
            };
            let positions = Vec::from_iter(rows.iter().map(|row| self.index.position(*row)));
            read_cells(contents, field, &positions, &mut |index, cell| _ = cells.insert(rows[index], cell))
                .map_err(|error| TableError::unreadable(&file.path, error))?;
            tokio::task::yield_now().await;
        }
        Ok(cells)
    }
}
