//! Reads the keytab and `krb5.conf`. These functions block for as long as the file system does.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ottla_kerberos::{Acceptor, Include, Keytab, Krb5Conf, Principal, Rules};
use ottla_process::config::{KerberosConfig, KerberosEnvironment};

use crate::limits::{KERBEROS_FILE_BYTES_MAX, KRB5_INCLUDE_DEPTH_MAX};

const SYSTEM_CONF: &str = "/etc/krb5.conf";
/// The default of MIT Kerberos, Java and Active Directory.
const CLOCK_SKEW: Duration = Duration::from_secs(300);

/// Everything that is needed to authenticate a client.
pub(super) struct Service {
    pub acceptor: Acceptor,
    pub rules: Rules,
    pub default_realm: String,
}

impl Service {
    pub(super) fn new(config: &KerberosConfig, conf: &Krb5Conf, keytab: &[u8]) -> Result<Self, String> {
        let rules = Rules::parse(&config.rules)
            .map_err(|why| format!("sasl.kerberos.principal.to.local.rules: {why}"))?;
        let mut principal = Principal::parse(&config.principal);
        if principal.realm.is_empty() {
            principal.realm = conf.default_realm.clone().unwrap_or_default();
        }
        let keytab = Keytab::parse(keytab, &principal)
            .map_err(|why| format!("cannot use the keytab {}: {why}", config.keytab.display()))?;
        let default_realm = conf.default_realm.as_ref().unwrap_or(&keytab.principal().realm).clone();
        let acceptor = Acceptor { keytab, clock_skew: conf.clock_skew.unwrap_or(CLOCK_SKEW) };
        Ok(Self { acceptor, rules, default_realm })
    }
}

pub(super) fn read_keytab(path: &Path) -> Result<Vec<u8>, String> {
    read(path).map_err(|error| format!("cannot read the keytab {}: {error}", path.display()))
}

/// The system's file may be missing. Of files that were named, at least one must exist.
pub(super) fn read_conf(environment: &KerberosEnvironment) -> Result<Krb5Conf, String> {
    let (named, system) = (&environment.files[..], [PathBuf::from(SYSTEM_CONF)]);
    let mut files: Vec<&PathBuf> = if named.is_empty() { &system[..] } else { named }.iter().collect();
    files.retain(|file| file.try_exists().unwrap_or(true));
    if files.is_empty() {
        files.extend(named.first());
    }
    let mut conf = Krb5Conf { default_realm: environment.default_realm.clone(), clock_skew: None };
    for file in files {
        add_file(&mut conf, file, 0)
            .map_err(|why| format!("cannot read the Kerberos configuration {why}"))?;
    }
    Ok(conf)
}

fn add_file(conf: &mut Krb5Conf, path: &Path, depth: usize) -> Result<(), String> {
    let in_file = |why: String| format!("{}: {why}", path.display());
    if depth > KRB5_INCLUDE_DEPTH_MAX {
        return Err(in_file("includes are nested too deeply".to_owned()));
    }
    let bytes = read(path).map_err(|error| in_file(error.to_string()))?;
    let text = ottla_protocol::text::decode(&bytes).map_err(|error| in_file(error.to_string()))?;
    let added = conf.add(&text, |conf, include| {
        let files = match include {
            Include::File(file) => vec![PathBuf::from(file)],
            Include::Directory(name) => included_files(name).map_err(|error| format!("{name}: {error}"))?,
        };
        files.iter().try_for_each(|file| add_file(conf, file, depth + 1))
    });
    added.map_err(in_file)
}

/// Like MIT Kerberos, skips hidden files and the backups of editors and package managers.
fn included_files(directory: &str) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_simple = name.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it));
        if (is_simple || name.ends_with(".conf") && !name.starts_with('.')) && path.is_file() {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    // KRB5_CONFIG=/dev/null is the usual way to have no configuration.
    if !fs::metadata(path)?.is_file() && path != Path::new("/dev/null") {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut bytes = Vec::new();
    if File::open(path)?.take(KERBEROS_FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64
        > KERBEROS_FILE_BYTES_MAX
    {
        return Err(io::Error::other(format!("it has more than {KERBEROS_FILE_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn includes_are_followed_in_order_and_a_cycle_is_an_error() {
        let (home, included) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let main = home.path().join("krb5.conf");
        let files = vec![home.path().join("missing"), main.clone()];
        let environment = KerberosEnvironment { files, default_realm: None };
        assert!(read_conf(&environment).unwrap_err().contains("missing: No such file"));

        for name in [".a.conf", "a.conf.bak", "b.conf", "c"] {
            let text = format!("\u{feff}[libdefaults]\r\ndefault_realm = {name}");
            fs::write(included.path().join(name), text).unwrap();
        }
        fs::write(&main, format!("includedir {}", included.path().display())).unwrap();
        assert_eq!(read_conf(&environment).unwrap().default_realm.unwrap(), "b.conf");

        fs::write(&main, format!("include {}", main.display())).unwrap();
        assert!(read_conf(&environment).unwrap_err().ends_with("nested too deeply"));
    }
}
