//! `consume --select`: writes the chosen fields as JSON lines or CSV.

use std::io;

use anyhow::{Result, bail};
use ottla_admin::csv;
use ottla_admin::filter::{Cell, Path, Search, SyntaxError};
use ottla_protocol::text::escaped;

use super::output::RecordOutput;

/// The value of one `--select`.
#[derive(Clone, Debug)]
pub(super) struct Paths(pub Vec<Path>);

impl Paths {
    pub fn parse(text: &str) -> Result<Paths, SyntaxError> {
        Path::parse_list(text).map(Paths)
    }
}

pub(super) struct FieldWriter {
    is_csv: bool,
    /// The CSV header, until it has been written.
    header: Option<Vec<Cell>>,
}

impl FieldWriter {
    /// # Errors
    /// Two columns have the same name.
    pub fn new(columns: &[Path], is_csv: bool) -> Result<FieldWriter> {
        let mut header = Vec::new();
        for column in columns {
            let name = Cell::Text(column.label().to_owned());
            if header.contains(&name) {
                bail!("--select names {} twice", column.label());
            }
            header.push(name);
        }
        Ok(FieldWriter { is_csv, header: is_csv.then_some(header) })
    }

    pub fn write_header(&mut self, out: &mut RecordOutput<'_>) -> io::Result<()> {
        self.header.take().map_or(Ok(()), |header| write_row(&header, out))
    }

    pub fn write(&mut self, search: &Search, cells: &[Cell], out: &mut RecordOutput<'_>) -> io::Result<()> {
        if !self.is_csv {
            out.raw(escaped(&search.json_line(cells)).as_bytes())?;
            return out.raw(b"\n");
        }
        self.write_header(out)?;
        write_row(cells, out)
    }
}

fn write_row(cells: &[Cell], out: &mut RecordOutput<'_>) -> io::Result<()> {
    let row = cells.iter().map(csv::cell).collect::<Vec<_>>().join(",");
    // CSV readers skip empty lines.
    out.data(if row.is_empty() { b"\"\"" } else { row.as_bytes() })?;
    out.raw(b"\n")
}
