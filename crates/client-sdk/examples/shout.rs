//! Copies a topic to another in upper case, each record exactly once, however often it is killed. Several of these
//! programs share the partitions if each has its own transactional id. One that is restarted uses the same id again:
//! `cargo run --example shout -- lines shouts shouter-1`
#![allow(clippy::print_stderr, reason = "a program that talks to people")]

use ottla_client_sdk::{Client, ConsumerRecord, Error, Record, StartAt, Transaction};

const RECORDS_MAX: usize = 1_000;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let argument = |index, default: &str| std::env::args().nth(index).unwrap_or(default.to_owned());
    let (input, output, id) = (argument(1, "lines"), argument(2, "shouts"), argument(3, "shouter-1"));
    let address = std::env::var("OTTLA_BOOTSTRAP").unwrap_or("127.0.0.1:9092".to_owned());
    let client = Client::connect(&address).await?;
    let options = client.consumer().start_at(StartAt::Beginning).group("shouters").subscribe([&input]);
    let mut consumer = options.commit_every(None).start()?;
    let mut producer = client.producer().transactional(&id).offsets_of(&consumer).start().await?;
    let mut stopped = std::pin::pin!(tokio::signal::ctrl_c());
    loop {
        let mut records = Vec::new();
        tokio::select! {
            received = consumer.recv_many(&mut records, RECORDS_MAX) => received?,
            _stopped = &mut stopped => break,
        };
        match shout(producer.begin(), &records, &output).await {
            Ok(()) => {}
            // In both cases the consumer continues with the first record that is not committed.
            Err(error @ Error::CommitUnknown { .. }) => eprintln!("{error}"),
            Err(error) if error.is_retriable() => eprintln!("{error}"),
            Err(error) => {
                producer.close().await?;
                return Err(error);
            }
        }
    }
    producer.close().await?;
    consumer.close().await
}

async fn shout(transaction: Transaction<'_>, records: &[ConsumerRecord], output: &str) -> Result<(), Error> {
    for record in records {
        let loud = record.value().unwrap_or_default().to_ascii_uppercase();
        // The commit fails if a record does.
        let _delivery = transaction.send(Record::to(output).value(&loud)).await?;
    }
    transaction.commit().await
}
