//! Keytab files in the format that MIT Kerberos, Heimdal and Microsoft's `ktpass` write (version 0x0502).

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::key::Key;
use crate::principal::Mismatch;
use crate::{EncryptionType, Principal};

/// How many principals or encryption types an error lists.
const LISTED_MAX: usize = 8;

/// The usable keys of one service principal.
pub struct Keytab {
    principal: Principal,
    /// With their versions, the newest first.
    pub(crate) keys: Vec<(u32, Key)>,
    /// The unsupported encryption types of the newest key version. The KDC may choose them for tickets.
    pub unsupported: Option<String>,
}

struct Entry<'a> {
    principal: Principal,
    version: u32,
    kind: EncryptionType,
    key: &'a [u8],
}

impl Keytab {
    /// Reads the keys of `principal`. If that has no realm, it gets the realm of the first entry with its name.
    ///
    /// # Errors
    /// The file is not a complete keytab, or has no supported key for the principal.
    pub fn parse(file: &[u8], principal: &Principal) -> Result<Self, String> {
        let records = file.strip_prefix(&[5, 2]).ok_or("it is not a keytab")?;
        let mut entries = Cursor(records).entries().ok_or("it is truncated or damaged")?;
        let names = entries.iter().map(|entry| &entry.principal);
        let is_meant = |name: &&Principal| {
            name.difference(principal)
                .is_none_or(|part| part == Mismatch::Realm && principal.realm.is_empty())
        };
        let Some(principal) = names.clone().find(is_meant).cloned() else {
            return Err(format!("it has no key for {principal}; its principals are [{}]", listed(names)));
        };
        entries.retain(|entry| entry.principal.difference(&principal).is_none());
        let usable = |it: &Entry<'_>| Some((it.version, Key::new("key", it.kind, it.key).ok()?));
        let mut keys: Vec<_> = entries.iter().rev().filter_map(usable).collect();
        if keys.is_empty() {
            return Err(format!(
                "it has no valid AES key for {principal}, only {}",
                listed(entries.iter().map(|entry| entry.kind))
            ));
        }
        keys.sort_by_key(|(version, _)| Reverse(*version));
        let newest = entries.iter().map(|entry| entry.version).max();
        let unusable =
            entries.iter().filter(|entry| Some(entry.version) == newest && usable(entry).is_none());
        let unsupported = Some(listed(unusable.map(|entry| entry.kind))).filter(|names| !names.is_empty());
        Ok(Self { principal, keys, unsupported })
    }

    #[must_use]
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// The key versions, the newest first.
    #[must_use]
    pub fn versions(&self) -> Vec<u32> {
        let mut versions: Vec<u32> = self.keys.iter().map(|(version, _)| *version).collect();
        versions.dedup();
        versions
    }
}

fn listed(items: impl Iterator<Item = impl ToString>) -> String {
    let distinct: BTreeSet<String> = items.map(|item| item.to_string()).collect();
    let more = (distinct.len() > LISTED_MAX).then(|| "...".to_owned());
    distinct.into_iter().take(LISTED_MAX).chain(more).collect::<Vec<_>>().join(", ")
}

struct Cursor<'a>(&'a [u8]);

impl<'a> Cursor<'a> {
    fn entries(mut self) -> Option<Vec<Entry<'a>>> {
        let mut entries = Vec::new();
        while !self.0.is_empty() {
            let size = i32::from_be_bytes(self.array()?);
            let record = self.0.split_off(..size.unsigned_abs() as usize)?;
            match size {
                // The hole that a removed entry leaves.
                ..0 => {}
                0 => break,
                1.. => entries.push(Cursor(record).entry()?),
            }
        }
        Some(entries)
    }

    fn entry(mut self) -> Option<Entry<'a>> {
        let count = u16::from_be_bytes(self.array()?);
        let realm = self.text()?;
        let components = (0..count).map(|_| self.text()).collect::<Option<_>>()?;
        // The name type and a timestamp come first.
        let [.., short_version] = self.array::<9>()?;
        let kind = EncryptionType(i16::from_be_bytes(self.array()?).into());
        let key = self.counted()?;
        let version = self.array().map(u32::from_be_bytes).filter(|version| *version != 0);
        let version = version.unwrap_or(short_version.into());
        Some(Entry { principal: Principal { components, realm }, version, kind, key })
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    fn counted(&mut self) -> Option<&'a [u8]> {
        let length = u16::from_be_bytes(self.array()?);
        self.0.split_off(..usize::from(length))
    }

    fn text(&mut self) -> Option<String> {
        Some(String::from_utf8_lossy(self.counted()?).into_owned())
    }
}
