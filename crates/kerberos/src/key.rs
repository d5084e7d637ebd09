//! Keys and their encryption types. The cryptography (RFC 3961 and 3962) is that of `picky-krb`.

use std::fmt;

use picky_krb::crypto::CipherSuite;
use subtle::ConstantTimeEq as _;

use crate::Refusal;

/// The length of a checksum with both supported types.
pub(crate) const CHECKSUM_BYTES: usize = 12;

/// The number of an encryption type. It is displayed by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EncryptionType(pub i64);

impl EncryptionType {
    pub const AES128: Self = Self(17);
    pub const AES256: Self = Self(18);

    /// `what` names the use of this type in the error.
    pub(crate) fn suite(self, what: &'static str) -> Result<CipherSuite, Refusal> {
        match self {
            Self::AES128 => Ok(CipherSuite::Aes128CtsHmacSha196),
            Self::AES256 => Ok(CipherSuite::Aes256CtsHmacSha196),
            _ => Err(Refusal::EncryptionType(what, self)),
        }
    }
}

impl fmt::Display for EncryptionType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            1 => "des-cbc-crc",
            2 => "des-cbc-md4",
            3 => "des-cbc-md5",
            16 => "des3-cbc-sha1",
            17 => "aes128-cts-hmac-sha1-96",
            18 => "aes256-cts-hmac-sha1-96",
            19 => "aes128-cts-hmac-sha256-128",
            20 => "aes256-cts-hmac-sha384-192",
            23 => "rc4-hmac",
            24 => "rc4-hmac-exp",
            25 => "camellia128-cts-cmac",
            26 => "camellia256-cts-cmac",
            other => return write!(f, "encryption type {other}"),
        })
    }
}

/// Key usage numbers of RFC 4120 and RFC 4121.
#[derive(Clone, Copy)]
pub(crate) enum Usage {
    Ticket = 2,
    Authenticator = 11,
    Reply = 12,
    AcceptorWrap = 22,
    InitiatorWrap = 24,
}

/// A key of a supported type, with the length of that type.
#[derive(Clone)]
pub(crate) struct Key {
    suite: CipherSuite,
    bytes: Vec<u8>,
}

impl Key {
    pub(crate) fn new(what: &'static str, kind: EncryptionType, bytes: &[u8]) -> Result<Self, Refusal> {
        let suite = kind.suite(what)?;
        if bytes.len() != suite.cipher().key_size() {
            return Err(Refusal::Malformed(what));
        }
        Ok(Self { suite, bytes: bytes.to_vec() })
    }

    /// Another key of the same type.
    pub(crate) fn renewed(&self, random: [u8; 32]) -> Self {
        Self { suite: self.suite.clone(), bytes: random[..self.bytes.len()].to_vec() }
    }

    pub(crate) fn kind(&self) -> EncryptionType {
        EncryptionType(u32::from(&self.suite).into())
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn encrypt(&self, usage: Usage, plain: &[u8]) -> Vec<u8> {
        let encrypted = self.suite.cipher().encrypt(&self.bytes, usage as i32, plain);
        encrypted.expect("the key has the right length, and the system has random numbers")
    }

    /// The library's own `decrypt` does not compare checksums in constant time.
    pub(crate) fn decrypt(&self, usage: Usage, encrypted: &[u8]) -> Option<Vec<u8>> {
        let cipher = self.suite.cipher();
        let parts = cipher.decrypt_no_checksum(&self.bytes, usage as i32, encrypted).ok()?;
        let signed = [&parts.confounder[..], &parts.plaintext].concat();
        let expected = cipher.encryption_checksum(&self.bytes, usage as i32, &signed).ok()?;
        bool::from(expected.ct_eq(&parts.checksum)).then_some(parts.plaintext)
    }

    pub(crate) fn checksum(&self, usage: Usage, data: &[u8]) -> Vec<u8> {
        let hasher = self.suite.cipher().checksum_type().hasher();
        hasher.checksum(&self.bytes, usage as i32, data).expect("the key has the right length")
    }
}
