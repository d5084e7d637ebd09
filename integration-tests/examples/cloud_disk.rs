//! `make bench-cloud-disk`: prints the benchmark's rows on a modelled cloud volume. Unlike `make bench`, it
//! needs neither librdkafka nor an optimized build of itself.
#![allow(clippy::print_stdout, reason = "a command line tool")]

use anyhow::{Result, bail};
use ottla_integration_tests::BrokerOptions;
use ottla_integration_tests::bench::cloud_disk::{Load, Trial};
use ottla_integration_tests::bench::volume::Volume;

fn main() -> Result<()> {
    let (mut is_quick, mut with_kafka, mut loads) = (false, true, Vec::new());
    for argument in std::env::args().skip(1) {
        match Load::ALL.into_iter().find(|(_, name, _)| *name == argument) {
            Some(load) => loads.push(load),
            None if argument == "--quick" => is_quick = true,
            None if argument == "--tune" => with_kafka = false,
            None => {
                let names = Load::ALL.map(|(_, name, _)| name).join("|");
                bail!("usage: make bench-cloud-disk ARGS=\"[--quick] [--tune] [{names}]...\"")
            }
        }
    }
    if let Some(missing) = Volume::missing_requirement() {
        bail!("the modelled volume needs {missing}");
    }
    if loads.is_empty() {
        loads.extend(Load::ALL);
    }
    for (load, name, title) in loads {
        println!("{name}: {title}");
        println!("  Ottla {:.1}", Trial::ottla(load, is_quick, BrokerOptions::default()).measure(|| ()));
        if with_kafka {
            println!("  Kafka {:.1}", Trial::kafka(load, is_quick).measure(|| ()));
        }
    }
    Ok(())
}
