//! Progress bars on standard error.

use std::fs;
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// Shorter work needs no bar. By then a pager on the same terminal (`| less`) has a full page and stops reading, so no
/// bar is drawn over it.
const SHORT: Duration = Duration::from_secs(1);

/// The bar reads the clock for each update, so this many offsets are reported together.
const OFFSETS_AT_ONCE: u64 = 256;

/// Shows the progress of work: a bar if it takes long and standard error is a terminal. Dropping this removes the bar.
pub struct Progress {
    bar: ProgressBar,
    at_once: u64,
    untold: u64,
    /// The bar is not shown yet, but will be if the work takes long.
    is_awaited: bool,
}

impl Progress {
    /// For reading the bytes of files; no bar if their sizes are not known.
    pub fn of_files(files: &[PathBuf]) -> Progress {
        let sizes = files.iter().map(|path| fs::metadata(path).map_or(0, |metadata| metadata.len()));
        Progress::new(sizes.sum(), 1, "{bar:30} {bytes}/{total_bytes} {bytes_per_sec} {eta}")
    }

    /// For reading `total` offsets; 0 if the number is not known.
    pub fn of_offsets(total: u64) -> Progress {
        Progress::new(total, OFFSETS_AT_ONCE, "{bar:30} {human_pos}/{human_len} {per_sec:0} {eta}")
    }

    fn new(total: u64, at_once: u64, template: &str) -> Progress {
        let bar = ProgressBar::with_draw_target(Some(total), ProgressDrawTarget::hidden());
        let style = ProgressStyle::with_template(template).expect("a template of ours");
        Progress { bar: bar.with_style(style), at_once, untold: 0, is_awaited: total > 0 }
    }

    /// For work that writes data to standard output: no bar if that is a terminal, since it would appear amid the data.
    pub fn beside_data(self) -> Progress {
        Progress { is_awaited: self.is_awaited && !io::stdout().is_terminal(), ..self }
    }

    /// Removes the bar while `print` writes whole lines to the terminal.
    pub fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        self.bar.suspend(print)
    }

    /// For offsets whose total grows. The bar is shown only while some are left.
    pub fn set(&mut self, done: u64, total: u64) {
        if done >= total {
            *self = Progress::of_offsets(0);
            self.bar.set_position(done);
            return;
        }
        self.is_awaited |= self.bar.length() == Some(0);
        self.bar.set_length(total);
        self.add(done.saturating_sub(self.bar.position() + self.untold));
    }

    /// Adds `count` that have been read.
    pub fn add(&mut self, count: u64) {
        self.untold += count;
        if self.untold < self.at_once {
            return;
        }
        if self.is_awaited && self.bar.elapsed() >= SHORT {
            self.is_awaited = false;
            self.bar.set_draw_target(ProgressDrawTarget::stderr());
        }
        self.bar.inc(std::mem::take(&mut self.untold));
    }
}
