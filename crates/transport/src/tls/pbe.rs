//! Decrypts keys in PEM that use a scheme of PKCS12 (RFC 7292, appendix C), which the library for PKCS8 lacks. Guides for Kafka
//! recommend `openssl pkcs8 -v1 PBE-SHA1-3DES`, since older versions of Java cannot read OpenSSL's default.

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockModeDecrypt as _, KeyIvInit as _};
use des::TdesEde3;
use pkcs8::PrivateKeyInfoRef;
use pkcs8::der::Decode as _;
use pkcs12::PKCS_12_PBE_WITH_SHAAND3_KEY_TRIPLE_DES_CBC as PBE_SHA1_3DES;
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use pkcs12::pbe_params::{EncryptedPrivateKeyInfo, Pkcs12PbeParams};
use sha1::Sha1;

use crate::limits::PBKDF2_ROUNDS_MAX;

const KEY_BYTES: usize = 24;
const BLOCK_BYTES: usize = 8;

/// A private key under PBE-SHA1-3DES.
pub(super) struct TripleDesKey {
    params: Pkcs12PbeParams,
    encrypted: Vec<u8>,
}

impl TripleDesKey {
    /// `None` if `der` is anything else.
    pub(super) fn parse(der: &[u8]) -> Option<Self> {
        let info = EncryptedPrivateKeyInfo::from_der(der).ok()?;
        let algorithm = Some(info.encryption_algorithm).filter(|it| it.oid == PBE_SHA1_3DES)?;
        let params: Pkcs12PbeParams = algorithm.parameters?.decode_as().ok()?;
        (params.iterations > 0).then(|| Self { params, encrypted: info.encrypted_data.as_bytes().to_vec() })
    }

    /// Whether decrypting it may be tried.
    pub(super) fn is_affordable(&self) -> bool {
        self.params.iterations.unsigned_abs() <= PBKDF2_ROUNDS_MAX
    }

    /// The key as PKCS8; `None` if the password is wrong.
    pub(super) fn decrypt(&self, password: &str) -> Option<Vec<u8>> {
        let (salt, rounds) = (self.params.salt.as_bytes(), self.params.iterations);
        let derive = |kind, bytes| derive_key_utf8::<Sha1>(password, salt, kind, rounds, bytes).ok();
        let (key, iv) =
            (derive(Pkcs12KeyType::EncryptionKey, KEY_BYTES)?, derive(Pkcs12KeyType::Iv, BLOCK_BYTES)?);
        let cipher = cbc::Decryptor::<TdesEde3>::new_from_slices(&key, &iv).ok()?;
        let plain = cipher.decrypt_padded_vec::<Pkcs7>(&self.encrypted).ok()?;
        // One wrong password in 256 yields a valid padding.
        let is_key = PrivateKeyInfoRef::from_der(&plain).is_ok();
        is_key.then_some(plain)
    }
}
