//! A file system on the model of a cloud's block storage in `benches/volume`.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::{clients, work_directory};

/// The performance of a volume.
#[derive(Clone, Copy)]
pub struct Model {
    pub mib_per_s: u32,
    pub iops: u32,
    pub latency_us: u32,
}

impl Model {
    /// A volume that is slower by this factor in every respect.
    pub fn slower(self, factor: u32) -> Model {
        Model {
            mib_per_s: self.mib_per_s / factor,
            iops: self.iops / factor,
            latency_us: self.latency_us * factor,
        }
    }

    pub fn bytes_per_s(self) -> f64 {
        f64::from(self.mib_per_s << 20)
    }
}

/// Dropping it removes the volume.
pub struct Volume {
    script: Child,
    home: TempDir,
}

impl Volume {
    /// What this process lacks to mount a volume.
    pub fn missing_requirement() -> Option<&'static str> {
        if !rustix::process::geteuid().is_root() {
            return Some("root");
        }
        ["/dev/fuse", "/dev/loop-control"].into_iter().find(|device| !Path::new(device).exists())
    }

    /// The whole volume is allocated in memory at once.
    pub fn mount(model: Model, size_mib: u32, read_ahead_kib: u32) -> Volume {
        let home = TempDir::with_prefix_in("volume-", work_directory()).expect("a temporary directory");
        let mut command = Command::new(clients::root().join("integration-tests/benches/volume/mount.sh"));
        let numbers = [read_ahead_kib, size_mib, model.latency_us, model.iops, model.mib_per_s];
        command.arg(home.path()).args(numbers.map(|number| number.to_string()));
        // In its own process group, the script survives Ctrl-C and removes the volume.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut volume = Volume { script: command.spawn().expect("the script starts"), home };
        let line = BufReader::new(volume.script.stdout.take().expect("a pipe")).lines().next();
        assert!(matches!(line, Some(Ok(line)) if line == "ready"), "the volume could not be mounted");
        volume
    }

    /// The directory for a broker's data.
    pub fn directory(&self) -> PathBuf {
        self.home.path().join("mount/data")
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // Waiting closes the script's input. The script prints its own errors.
        self.script.wait().ok();
    }
}
