//! Options for a schema registry that is not the cluster's own. It has a login of its own, and never gets the cluster's.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use clap::Args;
use ottla_admin::schemas::Remote;

use crate::login;
use crate::output::remark;

/// How to reach another schema registry.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "External schema registry")]
pub struct RegistryArgs {
    /// The registry's URL, such as http://HOST:8081 [env: OTTLA_REGISTRY_URL]
    #[arg(long, global = true, value_name = "URL")]
    pub registry: Option<String>,
    /// Authenticates to the registry as this user [env: OTTLA_REGISTRY_USER]; the password is read from OTTLA_REGISTRY_PASSWORD or the
    /// terminal
    #[arg(long, global = true, value_name = "NAME")]
    pub registry_user: Option<String>,
    /// Reads the registry password from this file
    #[arg(long, global = true, value_name = "FILE")]
    pub registry_password_file: Option<PathBuf>,
    /// Authenticates to the registry with the bearer token in this file; OTTLA_REGISTRY_TOKEN can contain the token itself
    #[arg(long, global = true, value_name = "FILE", conflicts_with = "registry_user")]
    pub registry_token_file: Option<PathBuf>,
    /// Trusts only the certificate authorities in this file for the registry, instead of the system's
    #[arg(long, global = true, value_name = "FILE")]
    pub registry_ca: Option<PathBuf>,
}

/// A password or a token. A file is only read by a command that needs the registry.
#[derive(Clone, PartialEq, Eq)]
pub enum Secret {
    Text(String),
    File(PathBuf),
}

#[derive(Clone, PartialEq, Eq)]
pub enum RegistryLogin {
    User(String),
    Token(Secret),
}

/// The effective settings.
#[derive(Clone)]
pub struct RegistrySettings {
    pub url: String,
    /// A login in the URL goes first.
    pub login: Option<RegistryLogin>,
    pub password: Option<Secret>,
    pub ca: Option<PathBuf>,
    pub timeout: Duration,
}

impl Secret {
    fn read(&self) -> Result<String> {
        match self {
            Secret::Text(text) => Ok(text.clone()),
            Secret::File(path) => login::read(path),
        }
    }
}

impl RegistrySettings {
    /// The registry with its password, which is asked for if necessary.
    ///
    /// # Errors
    /// A wrong URL, a file that cannot be read, or no terminal to ask on.
    pub fn complete(&self) -> Result<Remote> {
        let remote = parse_url(&self.url)?.within(self.timeout);
        let remote = self.ca.iter().fold(remote, |remote, ca| remote.with_authorities(ca));
        let remote = match remote.user().map(str::to_owned).map(RegistryLogin::User).or(self.login.clone()) {
            _ if remote.has_login() => remote,
            None => remote,
            Some(RegistryLogin::Token(token)) => remote.with_token(&token.read()?),
            Some(RegistryLogin::User(user)) => {
                let password = match &self.password {
                    Some(password) => password.read()?,
                    None => login::ask(&format!("password for {user} at {remote}: "))
                        .context("use --registry-password-file FILE, or set OTTLA_REGISTRY_PASSWORD")?,
                };
                remote.with_password(&user, &password)
            }
        };
        if remote.exposes_login() {
            remark(&format!("warning: the credentials for {remote} are sent unencrypted"));
        }
        Ok(remote)
    }
}

/// Clap would repeat a wrong URL, with its password.
///
/// # Errors
/// It is no registry's URL.
pub fn parse_url(url: &str) -> Result<Remote> {
    Remote::parse(url).map_err(|advice| anyhow!("--registry: {advice}"))
}
