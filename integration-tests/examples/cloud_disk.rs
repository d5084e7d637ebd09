//! `make bench-cloud-disk`: prints the benchmark's rows on modelled cloud volumes. Unlike `make bench`, it
//! needs neither librdkafka nor an optimized build of itself.
#![allow(clippy::print_stdout, reason = "a command line tool")]

use anyhow::{Result, bail};
use ottla_integration_tests::bench::cloud_disk::{ON_LARGE_VOLUME, ON_SMALL_VOLUME, Trial};
use ottla_integration_tests::bench::volume::Volume;
use ottla_integration_tests::broker::programs;

fn main() -> Result<()> {
    let all = || ON_SMALL_VOLUME.into_iter().chain(ON_LARGE_VOLUME);
    let (mut is_quick, mut with_kafka, mut loads) = (false, true, Vec::new());
    for argument in std::env::args().skip(1) {
        match all().find(|load| load.name == argument) {
            Some(load) => loads.push(load),
            None if argument == "--quick" => is_quick = true,
            None if argument == "--tune" => with_kafka = false,
            None => {
                let names = all().map(|load| load.name).collect::<Vec<_>>().join("|");
                bail!("usage: make bench-cloud-disk ARGS=\"[--quick] [--tune] [{names}]...\"")
            }
        }
    }
    if let Some(missing) = Volume::missing_requirement() {
        bail!("the modelled volume needs {missing}");
    }
    if loads.is_empty() {
        loads.extend(all());
    }
    for load in loads {
        println!("{}: {}", load.name, load.title);
        println!("  Ottla {:.1}", Trial::ottla(load, is_quick, &programs()).measure(|| ()));
        if with_kafka {
            println!("  Kafka {:.1}", Trial::kafka(load, is_quick).measure(|| ()));
        }
    }
    Ok(())
}
