//! `ottla user`: creates, lists and deletes users, and changes their passwords.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand, ValueEnum};
use ottla_admin::names::nearest;
use ottla_admin::{principals, users};
use ottla_client_sdk::{Admin, ScramMechanism};
use serde::Serialize;
use serde_json::json;

use crate::failure::NotFound;
use crate::login;
use crate::output::Column;
use crate::session::Session;

/// Arguments of `user`.
#[derive(Debug, Args)]
pub struct UserArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: UserCommand,
}

/// What to do with users.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Creates a user with a password
    #[command(after_help = "Examples:
  ottla user create alice
  pass show kafka/alice | ottla user create alice --new-password-file /dev/stdin")]
    Create(PasswordArgs),
    /// Changes a user's password; existing connections stay authenticated
    #[command(after_help = "Example:
  ottla user password alice --new-password-file alice.txt")]
    Password(PasswordArgs),
    /// Lists SCRAM users; PLAIN users are defined in the brokers' configuration
    List,
    /// Deletes users, and closes their connections
    Delete {
        /// Names of the users
        #[arg(required = true)]
        names: Vec<String>,
        /// Does not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

/// A user and the new password.
#[derive(Debug, Args)]
pub struct PasswordArgs {
    /// The user's name
    name: String,
    /// Reads the new password from this file; by default from OTTLA_NEW_PASSWORD or the terminal
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
    /// Sets the password for this mechanism only; by default it is set for both SCRAM mechanisms
    #[arg(long, value_enum, ignore_case = true)]
    only: Option<Scram>,
}

/// [`ScramMechanism`] on the command line.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Scram {
    /// SCRAM-SHA-256
    #[value(name = "scram-sha-256")]
    Sha256,
    /// SCRAM-SHA-512
    #[value(name = "scram-sha-512")]
    Sha512,
}

impl PasswordArgs {
    fn mechanisms(&self) -> &'static [ScramMechanism] {
        match self.only {
            None => &ScramMechanism::ALL,
            Some(Scram::Sha256) => &[ScramMechanism::Sha256],
            Some(Scram::Sha512) => &[ScramMechanism::Sha512],
        }
    }

    fn password(&self) -> Result<String> {
        if let Some(path) = &self.new_password_file {
            return login::read(path);
        }
        if let Some(password) = crate::settings::variable("OTTLA_NEW_PASSWORD") {
            return Ok(password);
        }
        let password = login::ask(&format!("new password for {}: ", self.name))
            .context("use --new-password-file FILE, or set OTTLA_NEW_PASSWORD")?;
        if login::ask("repeat the password: ")? != password {
            bail!("the passwords differ: nothing was changed");
        }
        Ok(password)
    }
}

/// Runs the command.
///
/// # Errors
/// Errors that the cluster returns.
pub async fn run(command: UserCommand, session: &mut Session) -> Result<ExitCode> {
    match command {
        UserCommand::Create(mut args) => {
            args.name = meant(&args.name, &session.admin()).await?;
            principals::check_new_user(&args.name).map_err(anyhow::Error::msg)?;
            if find(&args.name, &session.admin()).await?.is_some() {
                bail!("user {0} already exists: `ottla user password {0}` changes the password", args.name);
            }
            set_password(&args, &[], "created", session).await?;
        }
        UserCommand::Password(mut args) => {
            args.name = meant(&args.name, &session.admin()).await?;
            let before = existing(&args.name, &session.admin()).await?;
            set_password(&args, &before, "has a new password", session).await?;
        }
        UserCommand::List => list(session).await?,
        UserCommand::Delete { names, yes } => delete(&names, yes, session).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// `User:alice`, as access control entries show her, is alice, unless a user has that very name.
async fn meant(typed: &str, admin: &Admin) -> Result<String> {
    match typed.strip_prefix("User:") {
        Some(name) if find(typed, admin).await?.is_none() => Ok(name.to_owned()),
        _ => Ok(typed.to_owned()),
    }
}

/// Like [`find`], for a user that has to exist.
async fn existing(name: &str, admin: &Admin) -> Result<Vec<ScramMechanism>> {
    if let Some(mechanisms) = find(name, admin).await? {
        return Ok(mechanisms);
    }
    let meant = nearest(name, admin.list_users().await?.iter().map(|user| user.name.as_str()));
    let advice = meant
        .map_or("`ottla user list` shows all users".to_owned(), |meant| format!("did you mean {meant}?"));
    bail!(NotFound(format!("there is no user {name}: {advice}")))
}

/// The mechanisms that a user can log in with.
async fn find(name: &str, admin: &Admin) -> Result<Option<Vec<ScramMechanism>>> {
    let users = admin.list_users().await?;
    let user = users.into_iter().find(|user| user.name == name);
    Ok(user.map(|user| user.mechanisms.into_iter().map(|(mechanism, _)| mechanism).collect()))
}

/// `before` are the mechanisms that already have a password.
async fn set_password(
    args: &PasswordArgs,
    before: &[ScramMechanism],
    what: &str,
    session: &mut Session,
) -> Result<()> {
    let password = args.password()?;
    users::set_password(&session.admin(), &args.name, args.mechanisms(), &password).await?;
    let names: Vec<&str> = args.mechanisms().iter().map(|mechanism| mechanism.name()).collect();
    let kept = before.iter().find(|mechanism| !args.mechanisms().contains(mechanism));
    let kept = kept.map(|mechanism| mechanism.name());
    let row = json!({"user": args.name, "result": what, "mechanisms": names, "unchanged": kept});
    let kept = kept.map_or(String::new(), |name| format!(", and with {name} with the old password"));
    session.out.done(
        &row,
        &format!("user {}: {what}; authenticates with {}{kept}", args.name, names.join(" or ")),
    )?;
    Ok(())
}

/// A user in a list.
#[derive(Serialize)]
struct Row<'a> {
    user: &'a str,
    mechanisms: Vec<&'static str>,
    iterations: i32,
}

async fn list(session: &mut Session) -> Result<()> {
    let users = session.admin().list_users().await?;
    let rows: Vec<Row> = users
        .iter()
        .map(|user| Row {
            user: &user.name,
            mechanisms: user.mechanisms.iter().map(|(mechanism, _)| mechanism.name()).collect(),
            iterations: user.mechanisms.iter().map(|(_, iterations)| *iterations).min().unwrap_or(0),
        })
        .collect();
    let columns = [
        Column::new("user", "USER"),
        Column::new("mechanisms", "LOGS IN BY"),
        Column::new("iterations", "ITERATIONS"),
    ];
    session.out.rows(&columns, &rows, "no users yet; create one with `ottla user create NAME`")?;
    Ok(())
}

async fn delete(names: &[String], yes: bool, session: &mut Session) -> Result<()> {
    session.confirm(&format!("delete {}?", names.join(", ")), yes)?;
    let (admin, own_mechanism) = (session.admin(), session.options.mechanism());
    session.delete_each("user", names, async |name| delete_passwords(name, &admin, own_mechanism).await).await
}

/// Deletes all passwords of a user, and thereby the user.
async fn delete_passwords(name: &str, admin: &Admin, own_mechanism: Option<&str>) -> Result<()> {
    let name = &meant(name, admin).await?;
    let mechanisms = users::deletion_order(existing(name, admin).await?, own_mechanism);
    Ok(users::for_each_mechanism(name, &mechanisms, "deleted", async |it| {
        admin.delete_password(name, it).await
    })
    .await?)
}
