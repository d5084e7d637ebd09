//! Options for logins with a token. Like passwords, secrets and tokens are never on the command line.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use ottla_client_sdk::OAuthLogin;

use crate::login::ask;

/// How to get a token from an identity provider.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Security")]
pub struct OAuthArgs {
    /// Authenticates with a token from this token endpoint of an identity provider (OAUTHBEARER) [env: OTTLA_OAUTH_ENDPOINT]
    #[arg(long, global = true, value_name = "URL", conflicts_with = "login_user")]
    pub oauth_endpoint: Option<String>,
    /// The client id at that endpoint [env: OTTLA_OAUTH_CLIENT_ID]; its secret is read from OTTLA_OAUTH_SECRET or the terminal
    #[arg(long, global = true, value_name = "ID", conflicts_with = "login_user")]
    pub oauth_client_id: Option<String>,
    /// Reads the client's secret from this file
    #[arg(long, global = true, value_name = "FILE")]
    pub oauth_secret_file: Option<PathBuf>,
    /// The scope to request [env: OTTLA_OAUTH_SCOPE]
    #[arg(long, global = true, value_name = "SCOPE")]
    pub oauth_scope: Option<String>,
    /// Trusts only the certificate authorities in this file for the token endpoint, instead of the system's
    #[arg(long, global = true, value_name = "FILE")]
    pub oauth_ca: Option<PathBuf>,
    /// Authenticates with the token in this file, which is read again before the token expires; OTTLA_OAUTH_TOKEN can contain the token
    /// itself
    #[arg(long, global = true, value_name = "FILE", conflicts_with_all = ["login_user", "oauth_endpoint", "oauth_client_id"])]
    pub oauth_token_file: Option<PathBuf>,
}

/// Where tokens come from.
#[derive(Clone, PartialEq, Eq)]
pub enum TokenSource {
    /// The token itself.
    Text(String),
    /// A file, which is read again before the token expires.
    File(PathBuf),
    /// An identity provider.
    Provider(ClientCredentials),
}

/// What a token is requested with.
#[derive(Clone, PartialEq, Eq)]
pub struct ClientCredentials {
    /// The token endpoint.
    pub endpoint: String,
    /// The client's id there.
    pub client_id: String,
    /// `None` if it has to be asked for.
    pub secret: Option<String>,
    /// Empty for none.
    pub scope: String,
    /// The authorities that are trusted; `None` for the system's.
    pub ca: Option<PathBuf>,
}

impl TokenSource {
    /// The login with the client's secret, which is asked for if necessary.
    ///
    /// # Errors
    /// When there is no terminal to ask on.
    pub fn complete(&self) -> Result<OAuthLogin> {
        let ClientCredentials { endpoint, client_id, secret, scope, ca } = match self {
            TokenSource::Text(token) => return Ok(OAuthLogin::token(token)),
            TokenSource::File(path) => return Ok(OAuthLogin::token_file(path)),
            TokenSource::Provider(credentials) => credentials,
        };
        let secret = match secret {
            Some(secret) => secret.clone(),
            None => ask(&format!("secret for {client_id}: "))
                .context("use --oauth-secret-file FILE, or set OTTLA_OAUTH_SECRET")?,
        };
        let login = OAuthLogin::client_credentials(endpoint, client_id, secret).scope(scope);
        Ok(ca.iter().fold(login, OAuthLogin::authorities))
    }
}
