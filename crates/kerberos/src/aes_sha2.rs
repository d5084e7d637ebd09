//! The encryption types of RFC 8009: AES in CBC mode with ciphertext stealing, followed by an HMAC with SHA-2.
//!
//! They are composed from the primitives of `aws-lc-rs`, because `picky-krb` lacks them.

use aws_lc_rs::cipher::{
    self, DecryptingKey, DecryptionContext, EncryptingKey, EncryptionContext, UnboundCipherKey,
};
use aws_lc_rs::hmac;
use subtle::ConstantTimeEq as _;

use crate::key::Usage;

const BLOCK_BYTES: usize = 16;
/// The random first block of each message takes the place of an initialization vector.
const IV: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// The parameters of one encryption type. Its methods take keys of `key_bytes`.
#[derive(Clone, Copy)]
pub(crate) struct AesSha2 {
    cipher: &'static cipher::Algorithm,
    hmac: hmac::Algorithm,
    pub(crate) key_bytes: usize,
    /// Also the length of the keys for checksums.
    pub(crate) checksum_bytes: usize,
}

/// The last byte of the label from which a key is derived.
#[derive(Clone, Copy)]
enum Purpose {
    Checksum = 0x99,
    Encryption = 0xaa,
    Integrity = 0x55,
}

impl AesSha2 {
    pub(crate) fn aes128() -> Self {
        Self { cipher: &cipher::AES_128, hmac: hmac::HMAC_SHA256, key_bytes: 16, checksum_bytes: 16 }
    }

    pub(crate) fn aes256() -> Self {
        Self { cipher: &cipher::AES_256, hmac: hmac::HMAC_SHA384, key_bytes: 32, checksum_bytes: 24 }
    }

    pub(crate) fn encrypt(self, key: &[u8], usage: Usage, plain: &[u8]) -> Vec<u8> {
        let mut confounder = [0; BLOCK_BYTES];
        aws_lc_rs::rand::fill(&mut confounder).expect("the system has random numbers");
        self.encrypt_with(key, usage, &confounder, plain)
    }

    fn encrypt_with(self, key: &[u8], usage: Usage, confounder: &[u8], plain: &[u8]) -> Vec<u8> {
        let mut data = [confounder, plain].concat();
        let length = data.len();
        data.resize(length.next_multiple_of(BLOCK_BYTES), 0);
        EncryptingKey::cbc(self.cipher_key(key, usage))
            .and_then(|cbc| cbc.less_safe_encrypt(&mut data, EncryptionContext::Iv128(IV.into())))
            .expect("the data consists of whole blocks");
        swap_last_blocks(&mut data);
        data.truncate(length);
        data.extend(self.integrity(key, usage, &data));
        data
    }

    /// Returns `None` if the message was changed, or encrypted with another key.
    pub(crate) fn decrypt(self, key: &[u8], usage: Usage, encrypted: &[u8]) -> Option<Vec<u8>> {
        let length = encrypted.len().checked_sub(self.checksum_bytes).filter(|it| *it >= BLOCK_BYTES)?;
        let (data, checksum) = encrypted.split_at(length);
        if !bool::from(self.integrity(key, usage, data).ct_eq(checksum)) {
            return None;
        }
        let cbc = DecryptingKey::cbc(self.cipher_key(key, usage)).ok()?;
        let (mut data, partial) = (data.to_vec(), length % BLOCK_BYTES);
        if partial > 0 {
            // The padding was zero, so the last whole block decrypts to the bytes that were cut off.
            let mut block = *data[..length - partial].last_chunk::<BLOCK_BYTES>()?;
            cbc.decrypt(&mut block, DecryptionContext::Iv128(IV.into())).ok()?;
            data.extend(&block[partial..]);
        }
        swap_last_blocks(&mut data);
        cbc.decrypt(&mut data, DecryptionContext::Iv128(IV.into())).ok()?;
        Some(data[BLOCK_BYTES..length].to_vec())
    }

    pub(crate) fn checksum(self, key: &[u8], usage: Usage, data: &[u8]) -> Vec<u8> {
        self.sign(&self.derive(key, usage, Purpose::Checksum), data, self.checksum_bytes)
    }

    fn integrity(self, key: &[u8], usage: Usage, encrypted: &[u8]) -> Vec<u8> {
        let signed = [&IV[..], encrypted].concat();
        self.sign(&self.derive(key, usage, Purpose::Integrity), &signed, self.checksum_bytes)
    }

    fn cipher_key(self, key: &[u8], usage: Usage) -> UnboundCipherKey {
        UnboundCipherKey::new(self.cipher, &self.derive(key, usage, Purpose::Encryption))
            .expect("the derived key has the cipher's length")
    }

    /// KDF-HMAC-SHA2 of section 3, whose input is a counter, the label, a zero byte and the length in bits.
    fn derive(self, key: &[u8], usage: Usage, purpose: Purpose) -> Vec<u8> {
        let length = match purpose {
            Purpose::Encryption => self.key_bytes,
            Purpose::Checksum | Purpose::Integrity => self.checksum_bytes,
        };
        let [counter, usage, bits] = [1, usage as u32, 8 * length as u32].map(u32::to_be_bytes);
        self.sign(key, &[&counter[..], &usage, &[purpose as u8, 0], &bits].concat(), length)
    }

    fn sign(self, key: &[u8], data: &[u8], length: usize) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.hmac, key), data).as_ref()[..length].to_vec()
    }
}

fn swap_last_blocks(data: &mut [u8]) {
    if let Some(pair) = data.last_chunk_mut::<{ 2 * BLOCK_BYTES }>() {
        pair.rotate_left(BLOCK_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(hex: &str) -> Vec<u8> {
        hex::decode(hex).unwrap()
    }

    /// Checks the vectors of RFC 8009, appendix A. Each sample is a confounder and a ciphertext.
    fn check_vectors(suite: AesSha2, key: &str, checksum: &str, samples: [[&str; 2]; 4]) {
        let (key, plain) = (bytes(key), Vec::from_iter(0..21));
        assert_eq!(suite.checksum(&key, Usage::Ticket, &plain), bytes(checksum));
        for (length, sample) in [0, 6, 16, 21].into_iter().zip(samples) {
            let [confounder, encrypted] = sample.map(bytes);
            assert_eq!(suite.encrypt_with(&key, Usage::Ticket, &confounder, &plain[..length]), encrypted);
            assert_eq!(suite.decrypt(&key, Usage::Ticket, &encrypted).unwrap(), plain[..length]);
        }
    }

    #[test]
    fn aes128_matches_the_vectors_of_the_rfc() {
        let samples = [
            [
                "7e5895eaf2672435bad817f545a37148",
                "ef85fb890bb8472f4dab20394dca781dad877eda39d50c870c0d5a0a8e48c718",
            ],
            [
                "7bca285e2fd4130fb55b1a5c83bc5b24",
                "84d7f30754ed987bab0bf3506beb09cfb55402cef7e6877ce99e247e52d16ed4421dfdf8976c",
            ],
            [
                "56ab21713ff62c0a1457200f6fa9948f",
                "3517d640f50ddc8ad3628722b3569d2ae07493fa8263254080ea65c1008e8fc295fb4852e7d83e1e\
                 7c48c37eebe6b0d3",
            ],
            [
                "a7a4e29a4728ce10664fb64e49ad3fac",
                "720f73b18d9859cd6ccb4346115cd336c70f58edc0c4437c5573544c31c813bce1e6d072c186b39a\
                 413c2f92ca9b8334a287ffcbfc",
            ],
        ];
        let key = "3705d96080c17728a0e800eab6e0d23c";
        check_vectors(AesSha2::aes128(), key, "d78367186643d67b411cba9139fc1dee", samples);
    }

    #[test]
    fn aes256_matches_the_vectors_of_the_rfc() {
        let samples = [
            [
                "f764e9fa15c276478b2c7d0c4e5f58e4",
                "41f53fa5bfe7026d91faf9be959195a058707273a96a40f0a01960621ac612748b9bbfbe7eb4ce3c",
            ],
            [
                "b80d3251c1f6471494256ffe712d0b9a",
                "4ed7b37c2bcac8f74f23c1cf07e62bc7b75fb3f637b9f559c7f664f69eab7b6092237526ea0d1f61\
                 cb20d69d10f2",
            ],
            [
                "53bf8a0d105265d4e276428624ce5e63",
                "bc47ffec7998eb91e8115cf8d19dac4bbbe2e163e87dd37f49beca92027764f68cf51f14d798c227\
                 3f35df574d1f932e40c4ff255b36a266",
            ],
            [
                "763e65367e864f02f55153c7e3b58af1",
                "40013e2df58e8751957d2878bcd2d6fe101ccfd556cb1eae79db3c3ee86429f2b2a602ac86fef6ec\
                 b647d6295fae077a1feb517508d2c16b4192e01f62",
            ],
        ];
        let key = "6d404d37faf79f9df0d33568d320669800eb4836472ea8a026d16b7182460c52";
        check_vectors(AesSha2::aes256(), key, "45ee791567eefca37f4ac1e0222de80d43c3bfa06699672a", samples);
    }

    #[test]
    fn a_message_decrypts_only_if_it_is_unchanged() {
        let (suite, key) = (AesSha2::aes256(), [7; 32]);
        for plain in (0..50).map(|length| Vec::from_iter(0..length)) {
            let encrypted = suite.encrypt(&key, Usage::Reply, &plain);
            assert_eq!(suite.decrypt(&key, Usage::Reply, &encrypted), Some(plain));
            assert_eq!(suite.decrypt(&key, Usage::Ticket, &encrypted), None);
            for position in 0..encrypted.len() {
                let mut changed = encrypted.clone();
                changed[position] ^= 1;
                assert_eq!(suite.decrypt(&key, Usage::Reply, &changed), None);
                assert_eq!(suite.decrypt(&key, Usage::Reply, &encrypted[..position]), None);
            }
        }
    }
}
