//! `cloud-disk` measures the brokers one after the other on a modelled cloud volume. The loads are in
//! `src/bench/cloud_disk.rs`.

use ottla_integration_tests::bench::cloud_disk::{Load, Trial};
use ottla_integration_tests::bench::volume::Volume;

use crate::Options;
use crate::report::{Better, Report};
use crate::starvation::Waits;
use crate::turns::{Measured, Role};

pub fn figures(options: &Options, report: &mut Report) {
    if let Some(missing) = Volume::missing_requirement() {
        return report.row("the loads on a cloud volume", &"-", &format!("skipped: needs {missing}"));
    }
    for (load, _, title) in Load::ALL {
        let mut measured = Measured::default();
        let mut measure = |role, trial: Trial| {
            let mut before = Waits::of(&[]);
            let figure = trial.measure(|| before = Waits::of(trial.kafka_nodes()));
            measured.add(role, figure, Waits::of(trial.kafka_nodes()).threads_since(&before));
        };
        for (role, build) in [Role::Ottla, Role::Baseline].into_iter().zip(options.builds()) {
            measure(role, Trial::ottla(load, options.quick, build));
        }
        if !options.tune {
            measure(Role::Kafka, Trial::kafka(load, options.quick));
        }
        let better = if load == Load::Floods { Better::Higher } else { Better::Lower };
        report.beside_kafka(&format!("on a cloud volume: {title}"), &measured, better);
    }
}
