//! `ottla profile create` and `use`: change the configuration file. Its text is edited in place, so that comments and order stay.

use std::collections::BTreeMap;
use std::fs;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::{Subcommand, ValueEnum};
use ottla_client_sdk::Client;
use ottla_protocol::settings::typed;
use ottla_protocol::text::{escaped, is_unprintable};
use ottla_sys::private_files::{self, Sharing};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use toml::Spanned;

use crate::failure::NotFound;
use crate::options::GlobalArgs;
use crate::output::{OutputWriter, remark};
use crate::registry::parse_url;
use crate::settings::{self, Environment};

/// What to do with profiles.
#[derive(Debug, Subcommand)]
pub enum ProfileCommand {
    /// Saves the options of this command line as a profile: --bootstrap, --timeout, and those for security and a registry
    #[command(after_help = "Examples:
  ottla profile create local --bootstrap 127.0.0.1:9092 --use
  ottla profile create shop --bootstrap db1:9094 --tls --user alice --password-file ~/alice.txt")]
    Create {
        /// The profile's name
        name: String,
        /// Also makes it the default profile
        #[arg(long = "use")]
        is_default: bool,
    },
    /// Makes a profile the default
    Use {
        /// The profile's name
        name: String,
    },
}

/// Runs the command.
///
/// # Errors
/// A file that is invalid or cannot be written; a profile that exists already, or does not exist.
pub fn run(command: ProfileCommand, global: &GlobalArgs, environment: &Environment) -> Result<()> {
    let (path, _) = environment.file().context("there is no home directory: set OTTLA_CONFIG to a file")?;
    let (name, is_default, result) = match &command {
        ProfileCommand::Create { name, is_default } => {
            let entries = entries(global)?;
            edit(&path, &|text| {
                let text = with_profile(text, name, &entries)?;
                if *is_default { with_default(&text, name) } else { Ok(text) }
            })?;
            (name, *is_default, if *is_default { "created and in use" } else { "created" })
        }
        ProfileCommand::Use { name } => {
            edit(&path, &|text| with_default(text, name))?;
            (name, true, "in use")
        }
    };
    for variable in ["OTTLA_BOOTSTRAP", "OTTLA_PROFILE"] {
        if is_default && settings::variable(variable).is_some() {
            remark(&format!("ottla: {variable} is set, and takes precedence over the default profile"));
        }
    }
    let mut out = OutputWriter::new(global.output.unwrap_or_default(), global.color);
    let row = json!({"profile": name, "result": result, "file": path.display().to_string()});
    out.done(&row, &format!("profile {name}: {result} ({})", path.display()))?;
    Ok(out.flush()?)
}

/// The options that a profile keeps, as lines of TOML.
fn entries(global: &GlobalArgs) -> Result<Vec<String>> {
    let (security, oauth) = (&global.security, &global.security.oauth);
    let registry = &global.registry;
    if registry.registry.as_deref().map(parse_url).transpose()?.is_some_and(|remote| remote.has_login()) {
        bail!(
            "remove the password from --registry: use --registry-user NAME and --registry-password-file FILE"
        );
    }
    if global.profile.is_some() {
        bail!("omit --profile: a new profile has only the options of this command line");
    }
    match global.bootstrap.as_deref().map(typed::plain) {
        Some(addresses) if Client::options(addresses).addresses().is_err() => {
            bail!("--bootstrap {addresses:?}: expected a comma-separated list of host:port")
        }
        None if security.command_config.is_none() && registry.registry.is_none() => {
            bail!("specify the cluster with --bootstrap HOST:PORT")
        }
        _ => {}
    }
    let mechanism = security.mechanism.and_then(|mechanism| mechanism.to_possible_value());
    let texts = [
        ("bootstrap", global.bootstrap.clone()),
        ("timeout", global.timeout.map(|timeout| format!("{}ms", timeout.as_millis()))),
        ("user", security.user.clone()),
        ("mechanism", mechanism.map(|value| value.get_name().to_owned())),
        ("oauth-endpoint", oauth.oauth_endpoint.clone()),
        ("oauth-client-id", oauth.oauth_client_id.clone()),
        ("oauth-scope", oauth.oauth_scope.clone()),
        ("registry", registry.registry.clone()),
        ("registry-user", registry.registry_user.clone()),
    ];
    let paths = [
        ("password-file", &security.password_file),
        ("command-config", &security.command_config),
        ("ca", &security.ca),
        ("ca-password-file", &security.ca_password_file),
        ("certificate", &security.certificate),
        ("key-file", &security.key_file),
        ("key-password-file", &security.key_password_file),
        ("oauth-secret-file", &oauth.oauth_secret_file),
        ("oauth-ca", &oauth.oauth_ca),
        ("oauth-token-file", &oauth.oauth_token_file),
        ("registry-password-file", &registry.registry_password_file),
        ("registry-token-file", &registry.registry_token_file),
        ("registry-ca", &registry.registry_ca),
    ];
    let line = |key: &str, text: &str| format!("{key} = {}", quoted(text));
    let mut lines: Vec<String> =
        texts.iter().filter_map(|(key, text)| Some(line(key, text.as_ref()?))).collect();
    lines.extend(security.tls.then(|| "tls = true".to_owned()));
    for (key, path) in paths {
        let Some(path) = path else { continue };
        // The profile is used from other directories.
        let path = std::path::absolute(typed::path(path))?;
        fs::metadata(&path).with_context(|| crate::failure::unreadable(path.display()))?;
        lines.push(line(
            key,
            path.to_str().with_context(|| format!("--{key}: the path must be valid UTF-8"))?,
        ));
    }
    Ok(lines)
}

/// A string of TOML, which has the escapes of JSON.
fn quoted(text: &str) -> String {
    escaped(&json!(text).to_string()).into_owned()
}

/// What editing has to know of a valid file.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Outline {
    default_profile: Option<Spanned<String>>,
    #[serde(default)]
    profiles: BTreeMap<String, IgnoredAny>,
}

impl Outline {
    fn of(text: &str) -> Result<Outline> {
        // The file was valid before. The parser's message would quote it, and it may contain a password.
        toml::from_str(text)
            .ok()
            .context("cannot add a profile to this file: write each profile as [profiles.NAME]")
    }
}

fn line_end(text: &str) -> &'static str {
    if text.contains("\r\n") { "\r\n" } else { "\n" }
}

fn with_profile(text: &str, name: &str, entries: &[String]) -> Result<String> {
    if name.is_empty() || name != typed::plain(name) || name.contains(is_unprintable) {
        bail!("{name:?} is not a valid profile name: use a value such as shop or eu-test");
    }
    if Outline::of(text)?.profiles.contains_key(name) {
        bail!("profile {name} already exists: choose another name, or edit the file");
    }
    let end = line_end(text);
    let gap = match text {
        "" => 0,
        _ if text.ends_with(&end.repeat(2)) => 0,
        _ if text.ends_with('\n') => 1,
        _ => 2,
    };
    let is_bare = name.chars().all(|sign| sign.is_ascii_alphanumeric() || sign == '-' || sign == '_');
    let key = if is_bare { name.to_owned() } else { quoted(name) };
    let text = format!("{text}{}[profiles.{key}]{end}{}{end}", end.repeat(gap), entries.join(end));
    // Profiles in an inline table cannot be followed by another one.
    Outline::of(&text).map(|_| text)
}

fn with_default(text: &str, name: &str) -> Result<String> {
    let Outline { default_profile, profiles } = Outline::of(text)?;
    if !profiles.contains_key(name) {
        let known = profiles.into_keys().collect::<Vec<_>>().join(", ");
        let known = if known.is_empty() { "none" } else { &known };
        bail!(NotFound(format!("there is no profile {name}: there are {known}")));
    }
    let (name, end) = (quoted(name), line_end(text));
    Ok(match default_profile.map(|old| old.span()) {
        Some(old) => format!("{}{name}{}", &text[..old.start], &text[old.end..]),
        // Anywhere else it could become part of a table, or part a comment from its line.
        None => format!("default-profile = {name}{end}{end}{text}"),
    })
}

/// Replaces the file with its changed text, completely or not at all.
fn edit(path: &Path, change: &dyn Fn(&str) -> Result<String>) -> Result<()> {
    let unwritable = || format!("{}: cannot be written", path.display());
    // A link stays a link.
    let target = match fs::canonicalize(path) {
        Ok(target) => {
            let metadata = fs::metadata(&target).with_context(unwritable)?;
            if !metadata.is_file() || metadata.permissions().readonly() {
                bail!("{}: it is read-only, or not a regular file", unwritable());
            }
            target
        }
        Err(error) if error.kind() == ErrorKind::NotFound && !path.is_symlink() => {
            let create = |parent| private_files::create_dir_all(parent, Sharing::Never);
            path.parent().map_or(Ok(()), create).with_context(unwritable)?;
            path.to_owned()
        }
        Err(error) => return Err(error).with_context(unwritable),
    };
    // The new file is also the lock, so that two commands at once lose no profile.
    let mut lock = target.clone().into_os_string();
    lock.push(".lock");
    let lock = PathBuf::from(lock);
    let mut file =
        match private_files::open(fs::File::options().write(true).create_new(true), &lock, Sharing::Never) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                bail!(
                    "another command is changing the profiles: try again, or else delete {}",
                    lock.display()
                )
            }
            file => file.with_context(unwritable)?,
        };
    let replace = || {
        let text = if target.try_exists()? { settings::read_text(path)? } else { String::new() };
        settings::check(path, &text)?;
        let text = change(&text).with_context(|| path.display().to_string())?;
        file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).with_context(unwritable)?;
        drop(file);
        fs::rename(&lock, &target).with_context(unwritable)
    };
    // If the lock cannot be removed, the next command names it.
    replace().inspect_err(|_error| drop(fs::remove_file(&lock)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Options;
    use clap::Parser;

    fn entries_of(options: &[&str]) -> Result<Vec<String>> {
        entries(&Options::try_parse_from([&["ottla", "profile", "create", "p"], options].concat())?.global)
    }

    #[test]
    fn comments_other_profiles_and_line_ends_stay() -> Result<()> {
        let old =
            "# ä\r\ndefault-profile = 'a' # usual\r\n[profiles.a]\r\nuser = \"u\" # default-profile = 'a'";
        let new = with_default(&with_profile(old, "eu.1", &entries_of(&["-b", "x:1"])?)?, "eu.1")?;
        let added = "\r\n\r\n[profiles.\"eu.1\"]\r\nbootstrap = \"x:1\"\r\n";
        assert_eq!(new, old.replacen("'a'", "\"eu.1\"", 1) + added);
        assert_eq!(with_default("[profiles.a]\n", "a")?, "default-profile = \"a\"\n\n[profiles.a]\n");
        Ok(())
    }

    #[test]
    fn every_option_is_saved_under_a_key_that_profiles_have() -> Result<()> {
        let files = "password-file command-config ca ca-password-file certificate key-file key-password-file oauth-secret-file oauth-ca \
            registry-password-file registry-ca";
        let files: Vec<String> = files.split(' ').map(|name| format!("--{name}=Cargo.toml")).collect();
        let ways: [&[&str]; 3] = [
            &["--user=a\"\\\n\u{7f}", "--mechanism=scram-sha-256"],
            &[
                "--oauth-endpoint=https://idp",
                "--oauth-client-id=app",
                "--registry=https://r",
                "--registry-user=u",
            ],
            &["--oauth-token-file=Cargo.toml", "--registry-token-file=Cargo.toml"],
        ];
        for way in ways {
            let mut options = [way, &["-bx:1", "--timeout=3s", "--tls", "--oauth-scope=s"]].concat();
            options.extend(files.iter().map(String::as_str));
            let entries = entries_of(&options)?;
            assert_eq!(entries.len(), options.len());
            assert!(entries.iter().all(|line| !line.contains("\"Cargo.toml")), "paths are absolute");
            settings::check(Path::new("file"), &with_profile("", "p", &entries)?)?;
        }
        for wrong in [
            &[][..],
            &["-b", "host"],
            &["-b", "SSL://x"],
            &["--registry", "http://me:hush@r"],
            &["-b", "x:1", "--ca", "/nowhere"],
        ] {
            assert!(entries_of(wrong).is_err(), "{wrong:?}");
        }
        Ok(())
    }

    #[test]
    fn a_change_that_is_refused_leaves_the_file_and_no_lock() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("config.toml");
        for (old, why) in [
            ("[profiles.p]\n", "already"),
            ("profiles = { a = { password = \"hush\" } }\n", "[profiles.NAME]"),
            ("[profiles.a]\npassword = hush\n", "line 2"),
        ] {
            fs::write(&path, old)?;
            let error = format!("{:#}", edit(&path, &|text| with_profile(text, "p", &[])).unwrap_err());
            assert!(error.contains(why) && !error.contains("hush"), "{error}");
            assert_eq!((fs::read_to_string(&path)?.as_str(), fs::read_dir(&directory)?.count()), (old, 1));
        }
        fs::write(&path, "")?;
        let nested = edit(&path, &|_| edit(&path, &|_| Ok(String::new())).map(|()| String::new()));
        assert!(format!("{:#}", nested.unwrap_err()).contains("another command"));
        Ok(())
    }

    #[cfg(unix)]
    #[test]
    fn the_file_behind_a_link_is_replaced_by_a_private_one() -> Result<()> {
        use std::os::unix::fs::{PermissionsExt, symlink};
        let directory = tempfile::tempdir()?;
        let [link, file] = ["link", "file"].map(|name| directory.path().join(name));
        fs::write(&file, "\u{feff}[profiles.a]\n")?;
        symlink(&file, &link)?;
        edit(&link, &|text| with_default(text, "a"))?;
        assert_eq!(fs::read_to_string(&file)?, "default-profile = \"a\"\n\n[profiles.a]\n");
        assert_eq!((link.is_symlink(), fs::metadata(&file)?.permissions().mode() & 0o777), (true, 0o600));
        Ok(())
    }
}
