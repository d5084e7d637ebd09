//! Encrypts passwords and private keys that are set while the broker runs. They are stored in the cluster's metadata, which every node has
//! and writes to disk. So the broker that uses them encrypts them before any other node sees them. The key never leaves its log
//! directories.

use std::io;
use std::sync::{Arc, Mutex};

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ottla_broker_replicas::disks::logs::Logs;
use ottla_cluster::config::SEALED;
use ottla_process::random;
use ottla_storage::checkpoint;

/// The file with the key, in each log directory since the first secret was set: a version byte, and 32 random ones.
pub(crate) const KEY_FILE: &str = ".ottla-secrets-key";
/// First byte of that file. Files with only the key are valid, too, since there was no version at first.
const KEY_VERSION: u8 = 0;
/// Bytes of a key.
const KEY_BYTES: usize = 32;

/// Encrypts and decrypts this broker's secrets.
pub struct Secrets {
    logs: Arc<Logs>,
    /// Held while the key is searched and created, so that there is only one.
    making: Mutex<()>,
}

impl Secrets {
    /// Uses the key in these directories. Directories without it, because a disk was replaced, get it, too.
    #[must_use]
    pub fn new(logs: &Arc<Logs>) -> Self {
        let secrets = Self { logs: logs.clone(), making: Mutex::default() };
        if let Ok(Some(key)) = secrets.written_key()
            && let Err(error) = secrets.write_key(&key)
        {
            tracing::warn!(%error, "cannot write the key to the secrets that were set at run time into every log directory");
        }
        secrets
    }

    /// Encrypts a secret, so that only this broker can read it, and only as the value of `name`.
    ///
    /// # Errors
    /// There is no key, and none can be written.
    pub fn seal(&self, name: &str, secret: &str) -> io::Result<String> {
        let mut bytes = secret.as_bytes().to_vec();
        let sealed = cipher(&self.key()?)?.seal_in_place_append_tag(Aad::from(name), &mut bytes);
        let nonce = sealed.map_err(|_| io::Error::other("it cannot be encrypted"))?;
        let nonce: &[u8; NONCE_LEN] = nonce.as_ref();
        Ok(format!("{SEALED}{}", BASE64.encode([&nonce[..], &bytes[..]].concat())))
    }

    /// Decrypts the secret that was encrypted as the value of `name`.
    ///
    /// # Errors
    /// The key cannot be read, or is not the one with which the secret was encrypted.
    pub fn open(&self, name: &str, sealed: &str) -> io::Result<String> {
        let other = || {
            io::Error::other("this broker does not have the key with which it was encrypted; set it again")
        };
        let text = sealed.strip_prefix(SEALED).ok_or_else(other)?;
        let mut bytes = BASE64.decode(text).map_err(|_| other())?;
        let (nonce, rest) = bytes.split_at_mut_checked(NONCE_LEN).ok_or_else(other)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| other())?;
        let key = self.written_key()?.ok_or_else(other)?;
        let secret = cipher(&key)?.open_in_place(nonce, Aad::from(name), rest).map_err(|_| other())?;
        String::from_utf8(secret.to_vec()).map_err(|_| other())
    }

    /// The key, which is created on first use.
    fn key(&self) -> io::Result<Vec<u8>> {
        let _making = self.making.lock().expect("no code panics while it makes the key");
        if let Some(key) = self.written_key()? {
            return Ok(key);
        }
        let key = [random::id().0, random::id().0].concat();
        self.write_key(&key)?;
        Ok(key)
    }

    fn written_key(&self) -> io::Result<Option<Vec<u8>>> {
        for directory in self.logs.online() {
            let written = checkpoint::read_whole(&**directory.files(), &directory.path().join(KEY_FILE))?;
            if let Some(written) = written {
                return key_in(&written).map(Some);
            }
        }
        Ok(None)
    }

    /// Writes the key where it is missing. If a directory is lost, the others still have the key.
    fn write_key(&self, key: &[u8]) -> io::Result<()> {
        let mut directories = self.logs.online().peekable();
        if directories.peek().is_none() {
            return Err(io::Error::other("no log directory is online"));
        }
        for directory in directories {
            let (files, path) = (&**directory.files(), directory.path().join(KEY_FILE));
            if checkpoint::read_whole(files, &path)?.is_none() {
                checkpoint::write_private(files, &path, &[&[KEY_VERSION][..], key].concat())?;
            }
        }
        Ok(())
    }
}

/// Extracts the key from its file's content.
fn key_in(written: &[u8]) -> io::Result<Vec<u8>> {
    match written {
        key if key.len() == KEY_BYTES => Ok(key.to_vec()),
        [KEY_VERSION, key @ ..] => Ok(key.to_vec()),
        _ => Err(io::Error::other(format!("{KEY_FILE} is damaged, or from a newer version"))),
    }
}

fn cipher(key: &[u8]) -> io::Result<RandomizedNonceKey> {
    let cipher = RandomizedNonceKey::new(&AES_256_GCM, key);
    cipher.map_err(|_| io::Error::other(format!("the key in {KEY_FILE} is damaged")))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_broker_replicas::disks::logs::fixtures::{DIRECTORY, logs};
    use ottla_storage::files::faulty::FaultyFiles;

    use super::*;

    #[test]
    fn a_key_is_understood_with_and_without_a_version() {
        let files = FaultyFiles::new();
        let secrets = Secrets::new(&logs(&files, &[DIRECTORY], &[]));
        let sealed = secrets.seal("password", "hush").unwrap();
        assert_eq!(secrets.open("password", &sealed).unwrap(), "hush");
        let path = Path::new(DIRECTORY.0).join(KEY_FILE);
        let mut written = checkpoint::read_whole(&files, &path).unwrap().unwrap();
        assert_eq!((written[0], written.len()), (KEY_VERSION, 1 + KEY_BYTES));
        checkpoint::write_private(&files, &path, &written[1..]).unwrap();
        assert_eq!(secrets.open("password", &sealed).unwrap(), "hush", "written by an earlier version");
        written[0] += 1;
        checkpoint::write_private(&files, &path, &written).unwrap();
        let refused = secrets.open("password", &sealed).unwrap_err().to_string();
        assert!(refused.contains("from a newer version"), "{refused}");
    }
}
