//! The input of `produce`: standard input, or files one after the other.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt};

use super::lines::Lines;
use crate::failure::unreadable;

/// Maximum size of a line or file that is sent as a record.
pub const RECORD_BYTES_MAX: u64 = 256 << 20;

/// Whether only regular files are read, whose end no other program decides.
pub fn are_regular_files(files: &[PathBuf]) -> bool {
    !files.is_empty() && files.iter().all(|path| path.as_os_str() != "-" && path.is_file())
}

/// An input.
pub struct Input {
    name: String,
    source: Source,
}

enum Source {
    Stdin,
    File(PathBuf),
}

impl Input {
    /// Standard input if there are no files; `-` is standard input, too.
    ///
    /// # Errors
    /// A file that does not exist.
    pub fn open(files: &[PathBuf]) -> Result<Vec<Input>> {
        let stdin = || Input { name: "standard input".to_owned(), source: Source::Stdin };
        if files.is_empty() {
            return Ok(vec![stdin()]);
        }
        let open = |path: &PathBuf| {
            if path.as_os_str() == "-" {
                return Ok(stdin());
            }
            let name = path.display().to_string();
            // Checked before anything is sent.
            std::fs::metadata(path).with_context(|| unreadable(&name))?;
            Ok(Input { name, source: Source::File(path.clone()) })
        };
        files.iter().map(open).collect()
    }

    /// Its name for messages.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The whole content.
    ///
    /// # Errors
    /// When it cannot be read, or is too large for a record.
    pub async fn whole(&self) -> Result<Vec<u8>> {
        let mut reader = self.reader().await?.take(RECORD_BYTES_MAX + 1);
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).await.with_context(|| unreadable(&self.name))?;
        if bytes.len() as u64 > RECORD_BYTES_MAX {
            bail!("{}: larger than {RECORD_BYTES_MAX} bytes: split it into smaller records", self.name);
        }
        Ok(bytes)
    }

    /// Its lines.
    ///
    /// # Errors
    /// When it cannot be opened.
    pub async fn lines(self, is_exact: bool) -> Result<Lines> {
        let reader = self.reader().await?;
        Ok(Lines::new(self.name, reader, is_exact))
    }

    async fn reader(&self) -> Result<Box<dyn AsyncRead + Send + Unpin>> {
        Ok(match &self.source {
            Source::Stdin => Box::new(tokio::io::stdin()),
            Source::File(path) => Box::new(File::open(path).await.with_context(|| unreadable(&self.name))?),
        })
    }
}
