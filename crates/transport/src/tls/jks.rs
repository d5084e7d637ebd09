//! Java's key store format JKS: a list of entries, and a SHA-1 hash over it and the password. Certificates are not encrypted.

use aws_lc_rs::digest::{Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};
use bytes::Buf as _;
use rustls::pki_types::CertificateDer;
use x509_cert::der::{AnyRef, Decode as _};

/// First bytes of a store.
pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
/// What the format puts between the password and the entries, for the hash.
const FILLER: &[u8] = b"Mighty Aphrodite";
const KEY_ENTRY: u32 = 1;
const TRUSTED_ENTRY: u32 = 2;

/// A trusted certificate, or a key with its certificates.
pub(super) struct Entry {
    /// For [`decrypt`].
    pub(super) key: Option<Vec<u8>>,
    pub(super) chain: Vec<CertificateDer<'static>>,
}

/// The entries of a store. Without a password the hash is not checked, as in Java.
pub(super) fn entries(store: &[u8], password: Option<&str>) -> Result<Vec<Entry>, &'static str> {
    const DAMAGED: &str = "it begins as JKS, but is damaged or not complete";
    let (content, hash) = store.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(DAMAGED)?;
    let entries = parse(content).ok_or(DAMAGED)?;
    match password.is_none_or(|password| hashed(password, &[FILLER, content].concat()).as_ref() == hash) {
        true => Ok(entries),
        false => Err("its password is wrong"),
    }
}

/// A key in PKCS8; `None` if the password is wrong.
pub(super) fn decrypt(key: &[u8], password: &str) -> Option<Vec<u8>> {
    // The first part names the method, of which JKS has only one.
    let protected = Vec::<AnyRef<'_>>::from_der(key).ok()?.pop()?;
    let (salt, rest) = protected.value().split_first_chunk::<SHA1_OUTPUT_LEN>()?;
    let (encrypted, hash) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>()?;
    let pads =
        std::iter::successors(Some(hashed(password, salt)), |pad| Some(hashed(password, pad.as_ref())));
    let mut plain = Vec::new();
    for (block, pad) in encrypted.chunks(SHA1_OUTPUT_LEN).zip(pads) {
        plain.extend(block.iter().zip(pad.as_ref()).map(|(byte, pad)| byte ^ pad));
    }
    (hashed(password, &plain).as_ref() == hash).then_some(plain)
}

fn hashed(password: &str, bytes: &[u8]) -> Digest {
    let password: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &[&password, bytes].concat())
}

/// Nothing is allocated by the counts in the store: each turn of a loop uses up bytes.
fn parse(content: &[u8]) -> Option<Vec<Entry>> {
    let rest = &mut content.strip_prefix(&MAGIC)?;
    let version = rest.try_get_u32().ok().filter(|version| (1..=2).contains(version))?;
    let mut entries = Vec::new();
    for _ in 0..rest.try_get_u32().ok()? {
        let kind = rest.try_get_u32().ok()?;
        let (_alias, _created) = (sized(rest, 2)?, rest.try_get_u64().ok()?);
        let (key, count) = match kind {
            KEY_ENTRY => (Some(sized(rest, 4)?.to_vec()), rest.try_get_u32().ok()?),
            TRUSTED_ENTRY => (None, 1),
            _ => return None,
        };
        let mut chain = Vec::new();
        for _ in 0..count {
            if version == 2 {
                let _certificate_type = sized(rest, 2)?;
            }
            chain.push(sized(rest, 4)?.to_vec().into());
        }
        entries.push(Entry { key, chain });
    }
    Some(entries)
}

/// Takes bytes that follow their length, which has `width` bytes.
fn sized<'a>(rest: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let length = usize::try_from(rest.try_get_uint(width).ok()?).ok()?;
    rest.split_off(..length)
}
