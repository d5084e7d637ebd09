//! `OTTLA_BIN=DIRECTORY cargo run --example keep_release -- NAME` lets the programs of a release write their data, and packs it into
//! `fixtures/releases/NAME-LEVEL.tar.gz`.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail, ensure};
use ottla_integration_tests::{broker, release_data};

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [name] = &arguments[..] else { bail!("usage: keep_release NAME") };
    let place = tempfile::tempdir()?;
    let level = release_data::highest_level(&broker::programs());
    let status = release_data::write(level, &place.path().join("clean")).stop();
    ensure!(status.success(), "the broker stopped with {status}");
    release_data::write(level, &place.path().join("killed")).kill();

    let archive =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fixtures/releases/{name}-{level}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args(["--owner=0", "--group=0", "-czf"]).arg(archive).arg("-C").arg(place.path());
    ensure!(tar.args(["clean", "killed"]).status()?.success(), "tar has failed");
    Ok(())
}
