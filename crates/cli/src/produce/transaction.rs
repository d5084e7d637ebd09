//! `produce --transaction`: writes all of the input or none of it, and says which.

use std::hash::{BuildHasher, RandomState};
use std::pin::{Pin, pin};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use futures_util::FutureExt as _;
use futures_util::future::FusedFuture as _;
use ottla_admin::units::duration_text;
use ottla_client_sdk::{Error, ProducerOptions, Record, Transaction};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{Deliveries, LAST_ACKS_MAX, ProduceArgs, input, report, send_all};
use crate::failure::{self, UNHEALTHY};
use crate::output::remark;
use crate::session::{Session, interrupted, stopped};
use crate::transaction::abort_command;

/// As in Kafka's clients.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);
/// Ctrl-C also ends the program that writes into a pipe, and the end of the input may be noticed before the signal is. The commit waits
/// this long for it.
const SIGNAL_LATE_MAX: Duration = Duration::from_millis(100);
/// How long the command waits for the markers of its commit, and the pause between its questions.
const VISIBLE_WAIT_MAX: Duration = Duration::from_secs(5);
const VISIBLE_PAUSE: Duration = Duration::from_millis(5);

/// Why the commit was not asked for, or has not succeeded.
enum Failure {
    Interrupted,
    Error(anyhow::Error),
    /// The commit was sent, and has no answer.
    Unknown(String),
}

/// Runs the command. The exit code is 1 if the outcome is unknown; with any other but 0 nothing was written.
pub(super) async fn run(args: &ProduceArgs, options: ProducerOptions, session: &mut Session) -> ExitCode {
    let generated = || format!("ottla-produce-{:016x}", RandomState::new().hash_one(std::process::id()));
    let id = args.transactional_id.clone().unwrap_or_else(generated);
    let timeout = args.transaction_timeout.unwrap_or(TIMEOUT_DEFAULT);
    let mut deliveries = Deliveries { is_all_or_none: true, ..Deliveries::default() };
    let mut stop = pin!(stopped());
    let starting = async { Ok(options.transactional(&id).transaction_max(timeout).start().await?) };
    let mut producer = match unless_stopped(stop.as_mut(), starting).await {
        Ok(producer) => producer,
        Err(failure) => return tell(Err(failure), args, &id, &deliveries, session).await,
    };
    let transaction = producer.begin();
    let began = Instant::now();
    let sent = unless_stopped(stop.as_mut(), send(args, &transaction, &mut deliveries, session)).await;
    let mut stop = pin!(stop.fuse());
    let (outcome, open) = match sent {
        Ok(()) => (commit(transaction, stop.as_mut()).await, None),
        Err(failure) => (Err(failure), Some(transaction)),
    };
    if outcome.is_ok() && !stop.is_terminated() {
        // It is committed, however this wait ends.
        tokio::select! {
            () = until_visible(&id, session) => {}
            () = stop => {}
        }
    }
    let is_late = began.elapsed() >= timeout
        && matches!(&outcome, Err(Failure::Error(error)) if error.downcast_ref::<Error>().is_some());
    // Before the abort, which may have to wait for the cluster: what is never committed is never read.
    let code = tell(outcome, args, &id, &deliveries, session).await;
    if is_late {
        let timeout = duration_text(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX));
        remark(&format!(
            "  hint: the transaction was open for more than {timeout}: raise --transaction-timeout"
        ));
    }
    if let Some(open) = open {
        abort(open, &id).await;
    }
    code
}

/// Cancels the work at a signal, which takes precedence: it may have ended the input, too.
async fn unless_stopped<T>(
    stop: Pin<&mut impl Future<Output = ()>>,
    work: impl Future<Output = Result<T>>,
) -> Result<T, Failure> {
    // After a signal the transaction is given up, so the work need not be cancel-safe.
    tokio::select! {
        biased;
        () = stop => Err(Failure::Interrupted),
        done = work => done.map_err(Failure::Error),
    }
}

/// Sends all of the input, and waits until it is acknowledged.
async fn send(
    args: &ProduceArgs,
    transaction: &Transaction<'_>,
    deliveries: &mut Deliveries,
    session: &mut Session,
) -> Result<()> {
    let send_record = async |record: Record<'_>| transaction.send(record).await.map_err(abort_cause);
    let sent = send_all(args, &send_record, deliveries, session).await;
    if sent.is_ok() {
        let grace = if input::are_regular_files(&args.files) { Duration::ZERO } else { SIGNAL_LATE_MAX };
        tokio::join!(deliveries.wait_for_acks(0, args.verbose, session), sleep(grace));
    }
    // Once a record has failed, later ones cannot be sent either, through no fault of their lines.
    let failed = deliveries.pending.iter_mut().find_map(|delivery| delivery.now_or_never()?.err());
    if let Some(error) = failed.filter(|_| deliveries.fatal.is_none()) {
        deliveries.add_failure(&error);
    }
    deliveries.fatal.take().map_or(sent, |error| Err(abort_cause(error).into()))
}

async fn commit(transaction: Transaction<'_>, stop: impl Future<Output = ()>) -> Result<(), Failure> {
    let given_up = stop.then(|()| sleep(LAST_ACKS_MAX));
    // A commit that is cancelled has an unknown outcome, which is what is told.
    tokio::select! {
        biased;
        committed = transaction.commit() => committed.map_err(|error| match error {
            Error::Aborted { .. } | Error::Fenced { .. } => Failure::Error(abort_cause(error).into()),
            Error::CommitUnknown { last, .. } => Failure::Unknown(last.to_string()),
            error => Failure::Unknown(error.to_string()),
        }),
        () = given_up => Err(Failure::Unknown("interrupted".to_owned())),
    }
}

/// A commit is acknowledged before its markers are written, and the next command should find the records.
pub async fn until_visible(id: &str, session: &Session) {
    let admin = session.admin();
    let visible = async {
        while admin.describe_transaction(id).await.is_ok_and(|described| described.state == "PrepareCommit") {
            sleep(VISIBLE_PAUSE).await;
        }
    };
    // The transaction is committed even if its markers are late.
    let _late = tokio::time::timeout(VISIBLE_WAIT_MAX, visible).await;
}

async fn abort(transaction: Transaction<'_>, id: &str) {
    match transaction.abort().await {
        // Whoever has fenced the producer has aborted its transaction.
        Ok(()) | Err(Error::Fenced { .. }) => {}
        Err(error) => remark(&format!(
            "ottla: the transaction may block consumers until its timeout, or until `{}`: {error}",
            abort_command(id)
        )),
    }
}

/// Why the transaction is aborted. That it is, is told anyway.
pub fn abort_cause(error: Error) -> Error {
    match error {
        Error::Aborted { cause: Some(cause), .. } => *cause,
        error => error,
    }
}

/// Reports the outcome, and returns its exit code.
async fn tell(
    outcome: Result<(), Failure>,
    args: &ProduceArgs,
    id: &str,
    deliveries: &Deliveries,
    session: &mut Session,
) -> ExitCode {
    let (topic, count) = (&args.topic, deliveries.sent);
    let nothing = || (0, 0, "aborted", format!("nothing was written to {topic}"));
    let (code, (sent, unknown, result, sentence)) = match outcome {
        Ok(()) => (
            ExitCode::SUCCESS,
            (count, 0, "committed", format!("{} to {topic}, committed", super::records(count))),
        ),
        Err(Failure::Interrupted) => (interrupted("the transaction is aborted"), nothing()),
        Err(Failure::Error(mut error)) => {
            session.add_reason(&mut error).await;
            failure::tell(&error);
            (ExitCode::from(failure::exit_code(&error)), nothing())
        }
        Err(Failure::Unknown(why)) => {
            remark(&format!("ottla: the commit was not acknowledged: {why}"));
            let records =
                if count == 1 { "1 record was".to_owned() } else { format!("all {count} records were") };
            let sentence = format!(
                "{records} written to {topic} or none, and it is unknown which: \
                 `ottla transaction describe` shows how transaction {id} ends"
            );
            (ExitCode::from(UNHEALTHY), (0, count, "unknown", sentence))
        }
    };
    let row = json!({
        "topic": topic,
        "sent": sent,
        "refused": deliveries.refused,
        "not_acknowledged": unknown,
        "transactional_id": id,
        "transaction": result,
    });
    report(&row, &sentence, session);
    code
}
