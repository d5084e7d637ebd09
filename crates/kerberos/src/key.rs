//! Keys and their encryption types. AES with SHA-1 (RFC 3962) is implemented by `picky-krb`.

use std::fmt;

use picky_krb::crypto::CipherSuite;
use picky_krb::crypto::aes::AES_MAC_SIZE;
use subtle::ConstantTimeEq as _;

use crate::Refusal;
use crate::aes_sha2::AesSha2;

/// The number of an encryption type. It is displayed by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EncryptionType(pub i64);

impl EncryptionType {
    pub const AES128: Self = Self(17);
    pub const AES256: Self = Self(18);
    pub const AES128_SHA2: Self = Self(19);
    pub const AES256_SHA2: Self = Self(20);

    /// `what` names the use of this type in the error.
    pub(crate) fn suite(self, what: &'static str) -> Result<Suite, Refusal> {
        match self {
            Self::AES128 => Ok(Suite::Sha1(CipherSuite::Aes128CtsHmacSha196)),
            Self::AES256 => Ok(Suite::Sha1(CipherSuite::Aes256CtsHmacSha196)),
            Self::AES128_SHA2 => Ok(Suite::Sha2(AesSha2::aes128())),
            Self::AES256_SHA2 => Ok(Suite::Sha2(AesSha2::aes256())),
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

/// The implementation of a supported encryption type.
#[derive(Clone)]
pub(crate) enum Suite {
    Sha1(CipherSuite),
    Sha2(AesSha2),
}

/// A key of a supported type, with the length of that type.
#[derive(Clone)]
pub(crate) struct Key {
    kind: EncryptionType,
    suite: Suite,
    bytes: Vec<u8>,
}

impl Key {
    pub(crate) fn new(what: &'static str, kind: EncryptionType, bytes: &[u8]) -> Result<Self, Refusal> {
        let suite = kind.suite(what)?;
        let length = match &suite {
            Suite::Sha1(suite) => suite.cipher().key_size(),
            Suite::Sha2(suite) => suite.key_bytes,
        };
        if bytes.len() != length {
            return Err(Refusal::Malformed(what));
        }
        Ok(Self { kind, suite, bytes: bytes.to_vec() })
    }

    /// Another key of the same type.
    pub(crate) fn renewed(&self, random: [u8; 32]) -> Self {
        Self { kind: self.kind, suite: self.suite.clone(), bytes: random[..self.bytes.len()].to_vec() }
    }

    pub(crate) fn kind(&self) -> EncryptionType {
        self.kind
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn encrypt(&self, usage: Usage, plain: &[u8]) -> Vec<u8> {
        match &self.suite {
            Suite::Sha1(suite) => suite
                .cipher()
                .encrypt(&self.bytes, usage as i32, plain)
                .expect("the key has the right length, and the system has random numbers"),
            Suite::Sha2(suite) => suite.encrypt(&self.bytes, usage, plain),
        }
    }

    pub(crate) fn decrypt(&self, usage: Usage, encrypted: &[u8]) -> Option<Vec<u8>> {
        let cipher = match &self.suite {
            Suite::Sha1(suite) => suite.cipher(),
            Suite::Sha2(suite) => return suite.decrypt(&self.bytes, usage, encrypted),
        };
        // The library's own `decrypt` does not compare checksums in constant time.
        let parts = cipher.decrypt_no_checksum(&self.bytes, usage as i32, encrypted).ok()?;
        let signed = [&parts.confounder[..], &parts.plaintext].concat();
        let expected = cipher.encryption_checksum(&self.bytes, usage as i32, &signed).ok()?;
        bool::from(expected.ct_eq(&parts.checksum)).then_some(parts.plaintext)
    }

    pub(crate) fn checksum(&self, usage: Usage, data: &[u8]) -> Vec<u8> {
        match &self.suite {
            Suite::Sha1(suite) => {
                let hasher = suite.cipher().checksum_type().hasher();
                hasher.checksum(&self.bytes, usage as i32, data).expect("the key has the right length")
            }
            Suite::Sha2(suite) => suite.checksum(&self.bytes, usage, data),
        }
    }

    pub(crate) fn checksum_bytes(&self) -> usize {
        match &self.suite {
            Suite::Sha1(_) => AES_MAC_SIZE,
            Suite::Sha2(suite) => suite.checksum_bytes,
        }
    }
}
