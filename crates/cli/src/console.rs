//! `ottla console`: serves the web console with this command's settings and login.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::Args;
use ottla_console::{Admission, Console, random_token};
use serde_json::json;
use tokio::net::TcpListener;

use crate::output::remark;
use crate::session::{Session, stopped};

const DEFAULT_PORT: u16 = 8080;

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ottla console
  ottla --profile production console --read-only
  ottla -b kafka:9092 console --registry http://registry:8081

Anyone who has the printed URL can act with your credentials until the command exits.")]
pub struct ConsoleArgs {
    /// IP address and port to serve on [default: 127.0.0.1:8080, or a free port if that is taken]
    #[arg(long, value_name = "ADDRESS", value_parser = address)]
    listen: Option<SocketAddr>,
    /// Disables all changes
    #[arg(long)]
    read_only: bool,
}

fn address(text: &str) -> Result<SocketAddr, &'static str> {
    let address = text.replacen("localhost:", "127.0.0.1:", 1).parse();
    address.map_err(|_| "expected an IP address and a port, such as 127.0.0.1:8080")
}

pub async fn run(args: ConsoleArgs, session: &mut Session) -> Result<ExitCode> {
    let registry = session.remote()?;
    let listener = match args.listen {
        Some(address) => {
            TcpListener::bind(address).await.with_context(|| format!("listening on {address}"))?
        }
        None => match TcpListener::bind((Ipv4Addr::LOCALHOST, DEFAULT_PORT)).await {
            Ok(listener) => listener,
            Err(_taken) => {
                TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.context("listening on 127.0.0.1")?
            }
        },
    };
    let mut address = listener.local_addr()?;
    if !address.ip().to_canonical().is_loopback() {
        remark("warning: other machines can reach the console, and its token and pages are not encrypted");
    }
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    let (token, stop) = (random_token(), stopped());
    let url = format!("http://{address}/?token={token}");
    session.out.done(&json!({"url": url}), &url)?;
    session.out.flush()?;
    remark("open this address in a browser; Ctrl-C stops the console");
    let (client, admission) = (session.options.clone(), Admission::Token(token));
    let (hosts, is_trusted) = (Vec::new(), Box::new(|_| false));
    let (name, read_only) = (session.profile.clone(), args.read_only);
    let console =
        Console { client, name, admission, roots: Vec::new(), hosts, is_trusted, read_only, registry };
    // The branch that loses is not resumed.
    tokio::select! {
        () = console.serve(listener) => {}
        () = stop => {}
    }
    Ok(ExitCode::SUCCESS)
}
