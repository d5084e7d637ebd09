//! Options for logins and TLS, and where passwords come from. They are never on the command line, which other users of
//! the machine can read.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use ottla_client_sdk::{SaslLogin, SaslMechanism, ScramMechanism, Tls};
use ottla_protocol::settings::typed;

use crate::oauth::OAuthArgs;
use crate::settings::read_text;

/// How to reach a cluster that requires TLS or a login.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Security")]
pub struct SecurityArgs {
    /// Authenticates as this user [env: OTTLA_USER]; the password is read from OTTLA_PASSWORD or the terminal
    #[arg(long = "user", global = true, value_name = "NAME", id = "login_user")]
    pub user: Option<String>,
    /// Reads the password from this file
    #[arg(long, global = true, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// SASL mechanism: plain, scram-sha-256 or scram-sha-512 [default: scram-sha-512]
    #[arg(long, global = true, value_enum, ignore_case = true, hide_possible_values = true)]
    pub mechanism: Option<Mechanism>,
    /// Encrypts the connection (TLS)
    #[arg(long, global = true)]
    pub tls: bool,
    /// Trusts the CA certificates in this file (PEM, PKCS12 or JKS) or directory instead of the system's; implies --tls. In a directory,
    /// the links made by `openssl rehash` are used or, if there are none, all *.pem and *.crt files
    #[arg(long, global = true, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Reads the password of --ca from this file, if it has one; by default from OTTLA_CA_PASSWORD
    #[arg(long, global = true, value_name = "FILE")]
    pub ca_password_file: Option<PathBuf>,
    /// The client's certificate, for brokers that request one; implies --tls
    #[arg(long, global = true, value_name = "FILE")]
    pub certificate: Option<PathBuf>,
    /// The certificate's private key, if it is not in the same file (PEM, PKCS12 or JKS)
    #[arg(long, global = true, value_name = "FILE", requires = "certificate")]
    pub key_file: Option<PathBuf>,
    /// Reads the private key's password from this file, if it has one; by default from OTTLA_KEY_PASSWORD or the
    /// terminal
    #[arg(long, global = true, value_name = "FILE")]
    pub key_password_file: Option<PathBuf>,
    /// A properties file in the format of Kafka's tools, with security.protocol, sasl.jaas.config and so on
    #[arg(long, global = true, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
    #[command(flatten)]
    pub oauth: OAuthArgs,
}

/// [`SaslMechanism`] on the command line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mechanism {
    /// Sends the password in clear text; use it only with TLS
    Plain,
    /// Challenge-response authentication with SHA-256
    #[serde(rename = "scram-sha-256")]
    #[value(name = "scram-sha-256")]
    ScramSha256,
    /// Challenge-response authentication with SHA-512
    #[default]
    #[serde(rename = "scram-sha-512")]
    #[value(name = "scram-sha-512")]
    ScramSha512,
}

impl From<Mechanism> for SaslMechanism {
    fn from(mechanism: Mechanism) -> SaslMechanism {
        match mechanism {
            Mechanism::Plain => SaslMechanism::Plain,
            Mechanism::ScramSha256 => SaslMechanism::Scram(ScramMechanism::Sha256),
            Mechanism::ScramSha512 => SaslMechanism::Scram(ScramMechanism::Sha512),
        }
    }
}

/// The credentials for a login.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    /// The user.
    pub user: String,
    /// The login mechanism.
    pub mechanism: Mechanism,
    /// `None` if it has to be asked for.
    pub password: Option<String>,
}

impl Login {
    /// The credentials with the password, which is asked for if necessary.
    ///
    /// # Errors
    /// When there is no terminal to ask on.
    pub fn complete(&self) -> Result<SaslLogin> {
        let password = match &self.password {
            Some(password) => password.clone(),
            None => ask(&format!("password for {}: ", self.user))
                .context("use --password-file FILE, or set OTTLA_PASSWORD")?,
        };
        Ok(SaslLogin { mechanism: self.mechanism.into(), user: self.user.clone(), password })
    }
}

/// TLS settings.
#[derive(Clone)]
pub struct Encryption {
    /// The authorities that are trusted; `None` for the system's.
    pub ca: Option<PathBuf>,
    /// The password of `ca`.
    pub ca_password: Option<String>,
    /// The client's certificate, for brokers that request one.
    pub certificate: Option<PathBuf>,
    /// The certificate's private key; `None` if it is in the same file.
    pub key_file: Option<PathBuf>,
    /// `None` if it has to be asked for, should the key have one.
    pub key_password: Option<String>,
}

impl Encryption {
    /// The TLS options with the key's password, which is asked for if necessary.
    ///
    /// # Errors
    /// When there is no terminal to ask on.
    pub fn complete(&self) -> Result<Tls> {
        let ca_password = self.ca_password.as_deref().unwrap_or_default();
        let tls = match &self.ca {
            Some(ca) => Tls::new().authorities_with_password(ca, ca_password),
            None => Tls::new(),
        };
        let Some(certificate) = &self.certificate else { return Ok(tls) };
        let key = self.key_file.as_ref().unwrap_or(certificate).as_path();
        let password = match &self.key_password {
            Some(password) => password.clone(),
            None => ask_if_locked(key, "use --key-password-file FILE, or set OTTLA_KEY_PASSWORD")?
                .unwrap_or_default(),
        };
        Ok(match &self.key_file {
            Some(key) => tls.certificate_with_password(certificate, key, &password),
            None => tls.key_store(certificate, &password),
        })
    }
}

/// Asks for the password of a private key, if it has one.
///
/// # Errors
/// When there is no terminal to ask on; the error has the `advice`.
pub fn ask_if_locked(key: &Path, advice: &str) -> Result<Option<String>> {
    let password = is_locked(key).then(|| ask(&format!("password for {}: ", key.display())));
    password.transpose().with_context(|| format!("{}: {advice}", key.display()))
}

/// Whether this is PKCS12 or JKS that needs a password, or PEM with an encrypted key. Pipes are not checked, since they
/// can be read only once.
fn is_locked(path: &Path) -> bool {
    const ENCRYPTED: &str = "-----BEGIN ENCRYPTED PRIVATE KEY-----";
    path.is_file()
        && std::fs::read(path).is_ok_and(|bytes| match bytes.as_slice() {
            // A sequence in DER, longer than 127 bytes.
            [0x30, 0x80..=0xff, ..] => Tls::new().key_store(path, "").check().is_err(),
            // JKS, whose keys always have a password.
            [0xfe, 0xed, 0xfe, 0xed, ..] => true,
            text => ottla_protocol::text::decode(text).is_ok_and(|text| text.contains(ENCRYPTED)),
        })
}

/// Asks on the terminal, without echoing the answer.
///
/// # Errors
/// When there is no terminal, or nothing was typed.
pub fn ask(question: &str) -> Result<String> {
    if !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
        bail!("a password is required, but there is no terminal to prompt for it");
    }
    let terminal = console::Term::stderr();
    terminal.write_str(question)?;
    let password = terminal.read_secure_line()?;
    if password.is_empty() {
        bail!("no password was entered");
    }
    Ok(password)
}

/// The password in a file, without its line end and blank lines behind it.
///
/// # Errors
/// When the file cannot be read, or is empty.
pub fn read(path: &Path) -> Result<String> {
    let path = typed::path(path);
    let text = read_text(&path)?.replace("\r\n", "\n").replace('\r', "\n");
    let mut lines: Vec<&str> = text.lines().collect();
    while lines.len() > 1 && lines.pop_if(|last| last.trim().is_empty()).is_some() {}
    match lines.join("\n").as_str() {
        "" => {
            bail!("{}: the file contains no password; expected the password on a single line", path.display())
        }
        password => Ok(password.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_file_is_no_password() {
        assert!(read(Path::new("/dev/zero")).unwrap_err().to_string().contains("larger than 64 MiB"));
    }

    #[test]
    fn a_password_is_literal_however_its_file_is_saved() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let password = "\"~pä\" # x ";
        for end in ["", "\n", "\r\r \r", "\r\n", "\r\n\r\n \t\r\n"] {
            let saved = format!("\u{feff}{password}{end}");
            let wide = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
            for bytes in [saved.as_bytes()[3..].to_vec(), saved.into_bytes(), wide] {
                std::fs::write(&file, bytes).unwrap();
                assert_eq!(read(file.path()).unwrap(), password);
            }
        }
    }
}
