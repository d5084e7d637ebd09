//! Runs the service until SIGTERM or Ctrl-C. `OTTLA_BOOTSTRAP` names the brokers.

use std::process::ExitCode;
use std::time::Duration;

use ottla_client_sdk::{Client, GroupHandle};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> ExitCode {
    tracing_subscriber::fmt().init();
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("billing: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result<(), Box<dyn std::error::Error>> {
    let brokers = std::env::var("OTTLA_BOOTSTRAP").unwrap_or("127.0.0.1:9092".to_owned());
    let consumer = billing::start(&Client::connect(&brokers).await?).await?;
    tokio::spawn(report(consumer.handle().clone()));
    let mut terminate = signal(SignalKind::terminate())?;
    let shutdown = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    };
    Ok(consumer.run_until(shutdown).await?)
}

async fn report(group: GroupHandle) {
    loop {
        tokio::time::sleep(Duration::from_secs(10)).await;
        let statistics = group.statistics();
        let handlers = statistics.handlers.unwrap_or_default();
        tracing::info!(
            lag = statistics.lag,
            billed = handlers.records.total,
            dead_letters = handlers.dead_letters
        );
    }
}
