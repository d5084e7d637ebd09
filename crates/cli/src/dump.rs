//! `ottla dump`: parses the arguments; the dump crate does the work.

pub mod options;
mod tls;

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, anyhow};
use ottla_admin::omissions;
use ottla_dump::file::{self, FileKind, FileOptions, FrameWriter, Journaled};
use ottla_dump::filter::{ErrorFilter, Filter};
use ottla_dump::hex;
use ottla_dump::hex_input::HexInput;
use ottla_dump::limits::HEX_TEXT_BYTES_MAX;
use ottla_dump::pcap::StreamFollower;
use ottla_dump::printer::{Format, Printer};
use ottla_dump::proxy::{Proxy, ProxyOptions};
use ottla_dump::session::Sessions;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::settings::typed::without_protocol;
use tokio_util::sync::CancellationToken;

use crate::failure::{Failures, is_broken_pipe, unreadable};
use crate::options::{Color, OutputFormat};
use crate::platform;
use crate::progress::Progress;
use crate::settings::Settings;
use options::{DumpCommand, FileArgs, FilterArgs, HexArgs, PcapArgs, ProxyArgs, ShowArgs};

/// Size of the output buffer.
const BUFFER_BYTES: usize = 256 << 10;

/// Exit code if some of the data could not be decoded.
const DAMAGED: u8 = 1;

/// Runs the command and returns its exit code.
pub fn run(command: DumpCommand, settings: &Settings, color: Color) -> Result<ExitCode> {
    let how = (settings.output, color);
    match command {
        DumpCommand::File(args) => files(args, how),
        DumpCommand::Proxy(args) => proxy(args, settings, how),
        DumpCommand::Pcap(args) => pcap(args, how),
        DumpCommand::Hex(args) => pasted(&args, how),
    }
}

fn printer(show: &ShowArgs, (output, color): (OutputFormat, Color)) -> Printer {
    let format = match output {
        OutputFormat::Text if show.fields || show.hex => Format::Text { hex: show.hex },
        OutputFormat::Text => Format::Brief,
        OutputFormat::Json => Format::Json,
    };
    let out = BufWriter::with_capacity(BUFFER_BYTES, io::stdout());
    Printer::new(format, Box::new(out))
        .with_colors(color.is_wanted(&io::stdout()))
        .with_omissions(|text| omissions::report(text))
}

/// A printer that also shows how much of the files has been read.
fn printer_of_files(show: &ShowArgs, how: (OutputFormat, Color), files: &[PathBuf]) -> Printer {
    let mut progress = Progress::of_files(files).beside_data();
    printer(show, how).with_progress(move |bytes| progress.add(bytes))
}

fn filter(args: FilterArgs) -> Result<Filter> {
    let api = |text: &String| {
        Filter::api_key(text)
            .ok_or_else(|| anyhow!("--api {text}: there is no such API; docs/protocol lists them"))
    };
    let errors = match args.error.as_deref() {
        None => None,
        Some("any") => Some(ErrorFilter::Any),
        Some(text) => {
            let code = ErrorCode::from_name(text);
            let advice = || {
                format!("--error {text}: there is no such error; use an error name, an error code, or `any`")
            };
            Some(ErrorFilter::Code(code.with_context(advice)?))
        }
    };
    Ok(Filter {
        apis: args.api.iter().map(api).collect::<Result<_>>()?,
        client_ids: args.client_id.into_iter().collect(),
        topics: args.topic.into_iter().collect(),
        topic_ids: args.topic_id.into_iter().collect(),
        groups: args.group.into_iter().collect(),
        connections: args.connection.into_iter().collect(),
        errors,
    })
}

fn proxy(args: ProxyArgs, settings: &Settings, how: (OutputFormat, Color)) -> Result<ExitCode> {
    let printer = printer(&args.show, how);
    let (tls, lends_certificate) = tls::of_proxy(&args, settings)?;
    let sessions = Sessions::new(filter(args.filter)?, args.show.show_secrets);
    let recording = match &args.record {
        None => None,
        Some(path) => {
            // Recorded frames contain passwords.
            let file =
                platform::create_private(path).with_context(|| format!("--record {}", path.display()))?;
            Some(FrameWriter::new(BufWriter::with_capacity(BUFFER_BYTES, file)))
        }
    };
    // One thread is enough, since printing is slower than forwarding. With several, each frame would have to wake
    // another thread.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let stop = CancellationToken::new();
    runtime.block_on(stop_on_signals(stop.clone()))?;
    let ProxyArgs { listen, upstream, advertised_host, .. } = args;
    let listen = without_protocol(&listen).to_owned();
    let upstream =
        upstream.map_or_else(|| settings.first_address(), |it| Ok(without_protocol(&it).to_owned()))?;
    let options = ProxyOptions {
        listen: listen.clone(),
        upstream: upstream.clone(),
        advertised_host,
        tls,
        timeout: settings.timeout,
    };
    let (proxy, events) = runtime
        .block_on(Proxy::bind(options, stop))
        .with_context(|| format!("cannot listen on {listen}; specify another address with --listen"))?;
    anyhow::ensure!(
        !lends_certificate || proxy.local_addr()?.ip().to_canonical().is_loopback(),
        "--listen {listen}: anybody who reaches this address would be authenticated with the proxy's client certificate; listen on \
         127.0.0.1, or require certificates of clients with --listen-ca FILE"
    );
    // If standard error is closed, nobody needs the message.
    drop(writeln!(io::stderr(), "ottla: {} forwards to {upstream}", proxy.local_addr()?));
    let shown = std::thread::Builder::new()
        .name("show".to_owned())
        .spawn(move || ottla_dump::proxy::show(events, sessions, printer, recording))?;
    runtime.block_on(proxy.run());
    match shown.join() {
        Ok(shown) => shown?,
        Err(panic) => std::panic::resume_unwind(panic),
    }
    Ok(ExitCode::SUCCESS)
}

/// A signal stops the proxy gracefully: frames that were forwarded are still printed.
async fn stop_on_signals(stop: CancellationToken) -> io::Result<()> {
    let signal = platform::stop_signal()?;
    tokio::spawn(async move {
        signal.await;
        stop.cancel();
    });
    Ok(())
}

fn files(args: FileArgs, how: (OutputFormat, Color)) -> Result<ExitCode> {
    let kind = match &args.kind {
        None => None,
        Some(name) => {
            let advice = || format!("--as {name}: there is no such kind; use one of {}", FileKind::names());
            Some(FileKind::named(name).with_context(advice)?)
        }
    };
    let filter = filter(args.filter)?;
    let (journaled, files, notices) = Journaled::read(&args.files);
    let mut printer = printer_of_files(&args.show, how, &files);
    let options = FileOptions { kind, show_secrets: args.show.show_secrets, filter, journaled };
    let (mut is_whole, mut failures) = (true, Failures::default());
    for path in &files {
        match file::show(path, &options, &mut printer).map_err(anyhow::Error::from) {
            Ok(is_fine) => is_whole &= is_fine,
            Err(error) if is_broken_pipe(&error) => return Err(error),
            Err(error) => failures.add(error)?,
        }
    }
    printer.flush()?;
    // This ends the line of the progress.
    drop(printer);
    notices.iter().for_each(|notice| omissions::report(notice.to_string()));
    failures.end()?;
    Ok(exit_code(is_whole))
}

fn pcap(args: PcapArgs, how: (OutputFormat, Color)) -> Result<ExitCode> {
    let mut printer = printer_of_files(&args.show, how, std::slice::from_ref(&args.file));
    let sessions = Sessions::new(filter(args.filter)?, args.show.show_secrets);
    let follower = StreamFollower::new(sessions, args.port, &mut printer);
    let name = || args.file.display().to_string();
    let is_whole = if args.file == Path::new("-") {
        follower.follow(io::stdin()).with_context(name)?
    } else {
        let file = File::open(&args.file).with_context(|| unreadable(args.file.display()))?;
        follower.follow(file).with_context(name)?
    };
    printer.flush()?;
    Ok(exit_code(is_whole))
}

fn pasted(args: &HexArgs, how: (OutputFormat, Color)) -> Result<ExitCode> {
    let what = match (&args.response_to, &args.message) {
        (Some(text), _) => HexInput::response_to(text)
            .with_context(|| format!("--response-to {text}: expected API:VERSION, for example Metadata:9"))?,
        (None, Some(text)) => HexInput::named(text).with_context(|| {
            format!("--as {text}: expected records, or NAME:VERSION, for example OffsetCommitValue:3")
        })?,
        (None, None) => HexInput::Requests,
    };
    let mut text = Vec::new();
    io::stdin().take(HEX_TEXT_BYTES_MAX as u64 + 1).read_to_end(&mut text).context("standard input")?;
    anyhow::ensure!(
        text.len() <= HEX_TEXT_BYTES_MAX,
        "standard input has more than {HEX_TEXT_BYTES_MAX} bytes"
    );
    let text = ottla_protocol::text::decode(&text)
        .context("standard input: expected hex digits, such as the output of `xxd FILE`")?;
    let bytes = hex::parse(&text)?;
    let mut printer = printer(&args.show, how);
    let is_whole = what.show(&bytes, args.show.show_secrets, &mut printer)?;
    printer.flush()?;
    Ok(exit_code(is_whole))
}

fn exit_code(is_whole: bool) -> ExitCode {
    if is_whole { ExitCode::SUCCESS } else { ExitCode::from(DAMAGED) }
}
