//! Runs the service until SIGTERM or Ctrl-C. The README lists its environment variables.

use std::env::var;
use std::process::ExitCode;
use std::time::Duration;

use ottla_client_sdk::{Client, ProcessorHandle};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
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
    let mut options = Client::options(&var("OTTLA_BOOTSTRAP").unwrap_or("127.0.0.1:9092".to_owned()));
    if let Ok(path) = var("BILLING_PROPERTIES") {
        options = options
            .properties(&std::fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?)?;
    }
    let mut group = options.connect().await?.consumer().group("billing").subscribe(["payments"]);
    if let Ok(instance) = var("BILLING_INSTANCE") {
        group = group.instance_id(&instance);
    }
    let processor = group.processor().dead_letter_topic("payments.dlq").start(billing::book)?;
    if let Ok(address) = var("BILLING_PROBE") {
        tokio::spawn(serve_probes(TcpListener::bind(address).await?, processor.handle().clone()));
    }
    let mut terminate = signal(SignalKind::terminate())?;
    let shutdown = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    };
    Ok(processor.run_until(shutdown).await?)
}

/// A service with an HTTP framework would add a route instead.
async fn serve_probes(listener: TcpListener, processor: ProcessorHandle) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(tokio::time::timeout(Duration::from_secs(5), answer(stream, processor.clone())));
    }
}

/// Responds to any request with the statistics, and with status 503 unless the processor is ready.
async fn answer(mut stream: TcpStream, processor: ProcessorHandle) -> std::io::Result<()> {
    let _request_bytes = stream.read(&mut [0; 4096]).await?;
    let status = if processor.health().is_ready() { "200 OK" } else { "503 Service Unavailable" };
    let body = serde_json::json!({"health": processor.health(), "statistics": processor.statistics()});
    stream
        .write_all(format!("HTTP/1.0 {status}\r\nContent-Type: application/json\r\n\r\n{body}\n").as_bytes())
        .await
}
