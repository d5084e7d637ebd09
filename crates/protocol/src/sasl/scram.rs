//! SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677) without channel binding, as in Kafka. Each step returns the next one, so
//! that none can be left out or repeated.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256, Sha512};
use subtle::ConstantTimeEq as _;

use super::SaslError;

/// The minimum number of iterations (RFC 7677, and Kafka).
pub const ITERATIONS_MIN: u32 = 4096;
/// The maximum number of iterations of a stored credential, as in Kafka. Each login costs the client that many hashes.
pub const ITERATIONS_MAX: u32 = 16384;
/// The maximum number of iterations that a client computes for a server, which may be hostile.
const CLIENT_ITERATIONS_MAX: u32 = 1 << 20;
/// Precedes the first message if there is no channel binding.
const HEADER: &str = "n,,";

/// The hash that a SCRAM mechanism is built on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ScramMechanism {
    /// SCRAM-SHA-256
    Sha256,
    /// SCRAM-SHA-512
    Sha512,
}

impl ScramMechanism {
    /// Both of them.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Its name in SaslHandshake.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The mechanism with that name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    /// The number in AlterUserScramCredentials and in the metadata log.
    #[must_use]
    pub const fn code(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    /// The mechanism with that number.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.code() == code)
    }

    /// `Hi(password, salt, iterations)`, which a client sends to set a password. This is the expensive step.
    #[must_use]
    pub fn salted_password(self, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
        let mut out = vec![0; self.hash_bytes()];
        match self {
            Self::Sha256 => pbkdf2::pbkdf2_hmac::<Sha256>(password.as_bytes(), salt, iterations, &mut out),
            Self::Sha512 => pbkdf2::pbkdf2_hmac::<Sha512>(password.as_bytes(), salt, iterations, &mut out),
        }
        out
    }

    /// Length of a hash, which is also the length of a salted password and of the stored keys.
    #[must_use]
    pub const fn hash_bytes(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }

    fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        fn keyed<M: Mac + KeyInit>(key: &[u8], message: &[u8]) -> Vec<u8> {
            let mut mac = <M as KeyInit>::new_from_slice(key).expect("HMAC takes keys of any length");
            mac.update(message);
            mac.finalize().into_bytes().to_vec()
        }
        match self {
            Self::Sha256 => keyed::<Hmac<Sha256>>(key, message),
            Self::Sha512 => keyed::<Hmac<Sha512>>(key, message),
        }
    }

    fn hash(self, message: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => Sha256::digest(message).to_vec(),
            Self::Sha512 => Sha512::digest(message).to_vec(),
        }
    }
}

/// What a server stores for a password: enough to verify it, not enough to log in with it.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    /// The mechanism.
    pub mechanism: ScramMechanism,
    /// Random, chosen when the password was set.
    pub salt: Vec<u8>,
    /// Number of hashes that a login costs the client.
    pub iterations: u32,
    /// Hash of the client's signing key.
    pub stored_key: Vec<u8>,
    /// The server's signing key.
    pub server_key: Vec<u8>,
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredential")
            .field("mechanism", &self.mechanism)
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

impl ScramCredential {
    /// The credential for a salted password.
    #[must_use]
    pub fn new(mechanism: ScramMechanism, salted_password: &[u8], salt: &[u8], iterations: u32) -> Self {
        let client_key = mechanism.hmac(salted_password, b"Client Key");
        Self {
            mechanism,
            salt: salt.to_vec(),
            iterations,
            stored_key: mechanism.hash(&client_key),
            server_key: mechanism.hmac(salted_password, b"Server Key"),
        }
    }

    /// The credential for a password.
    #[must_use]
    pub fn of_password(mechanism: ScramMechanism, password: &str, salt: &[u8], iterations: u32) -> Self {
        Self::new(mechanism, &mechanism.salted_password(password, salt, iterations), salt, iterations)
    }

    /// A credential for a user that does not exist; always the same for one user. Nobody can log in with it, and the exchange looks
    /// like that of any other user. `secret` is known only to the server.
    #[must_use]
    pub fn decoy(mechanism: ScramMechanism, user: &str, secret: &[u8]) -> Self {
        let drawn = |what: &str| mechanism.hmac(secret, format!("{what} {user}").as_bytes());
        let salt = scram_salt(&drawn("salt"));
        let (stored_key, server_key) = (drawn("stored key"), drawn("server key"));
        Self { mechanism, salt, iterations: ITERATIONS_MIN, stored_key, server_key }
    }
}

/// Makes a salt from random bytes, in the form that Kafka's tools use: a number of 130 bits in base 36. All salts should look like
/// this, so that those of decoys do not stand out.
#[must_use]
pub fn scram_salt(random: &[u8]) -> Vec<u8> {
    let mut number: [u8; 32] = Sha256::digest(random).into();
    let number = &mut number[..17];
    number[0] &= 0b11;
    let mut digits = Vec::new();
    while number.iter().any(|byte| *byte != 0) {
        let mut rest = 0;
        for byte in number.iter_mut() {
            let part = rest << 8 | u32::from(*byte);
            *byte = u8::try_from(part / 36).expect("the rest is below 36");
            rest = part % 36;
        }
        digits.extend(char::from_digit(rest, 36).map(|digit| digit as u8));
    }
    digits.reverse();
    digits
}

/// Maximum length of the first message: a server keeps most of it, twice, for each login in progress. A name of 255 characters
/// fits, in any script.
const MESSAGE_BYTES_MAX: usize = 1536;
/// Maximum length of a client's nonce, which is kept in several places. Clients send some thirty characters.
const NONCE_BYTES_MAX: usize = 256;

/// A client's first message, as read by a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScramFirst {
    /// The user who wants to log in.
    pub user: String,
    /// The message without the header.
    bare: String,
    /// The header, as the client sent it.
    header: String,
    nonce: String,
}

impl ScramFirst {
    /// Parses `n,[a=USER],n=USER,r=NONCE[,extensions]`.
    ///
    /// # Errors
    /// `Malformed`; `Unsupported` for channel binding, another authorization id, mandatory extensions and delegation tokens.
    pub fn parse(message: &[u8]) -> Result<Self, SaslError> {
        const MALFORMED: SaslError = SaslError::Malformed("first SCRAM message");
        if message.len() > MESSAGE_BYTES_MAX {
            return Err(MALFORMED);
        }
        let text = std::str::from_utf8(message).map_err(|_| MALFORMED)?;
        let mut parts = text.splitn(3, ',');
        let (Some(binding), Some(authorization), Some(bare)) = (parts.next(), parts.next(), parts.next())
        else {
            return Err(MALFORMED);
        };
        match binding {
            "n" | "y" => {}
            _ if binding.starts_with("p=") => return Err(SaslError::Unsupported("channel binding")),
            _ => return Err(MALFORMED),
        }
        if bare.starts_with("m=") {
            return Err(SaslError::Unsupported("a mandatory SCRAM extension"));
        }
        let mut fields = bare.split(',');
        let user = fields.next().and_then(|field| field.strip_prefix("n=")).and_then(unescaped);
        let user = user.filter(|user| !user.is_empty()).ok_or(MALFORMED)?;
        let nonce = fields.next().and_then(|field| field.strip_prefix("r=")).filter(|nonce| is_nonce(nonce));
        let nonce = nonce.ok_or(MALFORMED)?.to_owned();
        if fields.any(|field| field == "tokenauth=true") {
            return Err(SaslError::Unsupported("a login by delegation token"));
        }
        if !authorization.is_empty() {
            let asked = authorization.strip_prefix("a=").and_then(unescaped).ok_or(MALFORMED)?;
            if asked != user {
                return Err(SaslError::Unsupported("an authorization id other than the user's name"));
            }
        }
        let header = format!("{binding},{authorization},");
        Ok(Self { user, bare: bare.to_owned(), header, nonce })
    }

    /// Answers the first message. `nonce` has to be new for each exchange, printable and without commas.
    #[must_use]
    pub fn challenge(self, credential: ScramCredential, nonce: &str) -> (ScramChallenge, Vec<u8>) {
        let (client_nonce, nonce) = (self.nonce.clone(), format!("{}{nonce}", self.nonce));
        let message = format!("r={nonce},s={},i={}", BASE64.encode(&credential.salt), credential.iterations);
        let said = format!("{},{message}", self.bare);
        (ScramChallenge { credential, header: self.header, client_nonce, nonce, said }, message.into_bytes())
    }
}

/// The server's state after its answer to the first message: it waits for the client's proof.
#[derive(Debug)]
pub struct ScramChallenge {
    credential: ScramCredential,
    header: String,
    client_nonce: String,
    /// The client's, and behind it the server's.
    nonce: String,
    /// Both messages so far, which are part of what the proof signs.
    said: String,
}

impl ScramChallenge {
    /// Verifies the client's proof, and returns the server's last message.
    ///
    /// # Errors
    /// `Refused` if the password is wrong; `Malformed` if this is not the message that belongs here.
    pub fn check(self, message: &[u8]) -> Result<Vec<u8>, SaslError> {
        const MALFORMED: SaslError = SaslError::Malformed("final SCRAM message");
        let text = std::str::from_utf8(message).map_err(|_| MALFORMED)?;
        let (unsigned, proof) = text.rsplit_once(",p=").ok_or(MALFORMED)?;
        let proof = BASE64.decode(proof).map_err(|_| MALFORMED)?;
        let mut fields = unsigned.split(',');
        let binding = fields.next().and_then(|field| field.strip_prefix("c=")).ok_or(MALFORMED)?;
        if BASE64.decode(binding).ok().as_deref() != Some(self.header.as_bytes()) {
            return Err(MALFORMED);
        }
        let nonce = fields.next().and_then(|field| field.strip_prefix("r=")).ok_or(MALFORMED)?;
        // librdkafka before 2.6.1 puts its own nonce in front once more. The proof still covers the server's.
        if nonce != self.nonce && nonce.strip_prefix(&self.client_nonce) != Some(&self.nonce) {
            return Err(MALFORMED);
        }
        let mechanism = self.credential.mechanism;
        let signed = format!("{},{unsigned}", self.said);
        let signature = mechanism.hmac(&self.credential.stored_key, signed.as_bytes());
        if proof.len() != signature.len() {
            return Err(MALFORMED);
        }
        let key = mechanism.hash(&xor(&proof, &signature));
        if !bool::from(key.ct_eq(&self.credential.stored_key)) {
            return Err(SaslError::Refused);
        }
        let signature = mechanism.hmac(&self.credential.server_key, signed.as_bytes());
        Ok(format!("v={}", BASE64.encode(signature)).into_bytes())
    }
}

/// A client's state after its first message.
pub struct ScramClient {
    mechanism: ScramMechanism,
    password: String,
    nonce: String,
    bare: String,
}

impl fmt::Debug for ScramClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramClient").field("mechanism", &self.mechanism).finish_non_exhaustive()
    }
}

impl ScramClient {
    /// Begins an exchange, and returns its first message. `nonce` has to be new for each exchange, printable and without commas.
    #[must_use]
    pub fn begin(mechanism: ScramMechanism, user: &str, password: &str, nonce: &str) -> (Self, Vec<u8>) {
        let bare = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        let message = format!("{HEADER}{bare}").into_bytes();
        (Self { mechanism, password: password.to_owned(), nonce: nonce.to_owned(), bare }, message)
    }

    /// Answers the server's challenge with the client's proof.
    ///
    /// # Errors
    /// `Malformed` if it is no challenge, or not for this client; `Unsupported` if the number of iterations is out of bounds.
    pub fn prove(self, challenge: &[u8]) -> Result<(ScramProof, Vec<u8>), SaslError> {
        const MALFORMED: SaslError = SaslError::Malformed("SCRAM challenge");
        let text = std::str::from_utf8(challenge).map_err(|_| MALFORMED)?;
        if let Some(error) = text.strip_prefix("e=") {
            return Err(SaslError::ByServer(error.to_owned()));
        }
        let mut fields = text.split(',');
        let mut field = |name: &str| fields.next().and_then(|field| field.strip_prefix(name));
        let (Some(nonce), Some(salt), Some(iterations)) = (field("r="), field("s="), field("i=")) else {
            return Err(MALFORMED);
        };
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err(MALFORMED);
        }
        let salt = BASE64.decode(salt).map_err(|_| MALFORMED)?;
        let iterations: u32 = iterations.parse().map_err(|_| MALFORMED)?;
        if !(ITERATIONS_MIN..=CLIENT_ITERATIONS_MAX).contains(&iterations) {
            return Err(SaslError::Unsupported("the server's number of SCRAM iterations"));
        }
        let mechanism = self.mechanism;
        let salted = mechanism.salted_password(&self.password, &salt, iterations);
        let unsigned = format!("c={},r={nonce}", BASE64.encode(HEADER));
        let signed = format!("{},{text},{unsigned}", self.bare);
        let client_key = mechanism.hmac(&salted, b"Client Key");
        let signature = mechanism.hmac(&mechanism.hash(&client_key), signed.as_bytes());
        let message = format!("{unsigned},p={}", BASE64.encode(xor(&client_key, &signature)));
        let server_key = mechanism.hmac(&salted, b"Server Key");
        let expected = mechanism.hmac(&server_key, signed.as_bytes());
        Ok((ScramProof { expected }, message.into_bytes()))
    }
}

/// A client's state after its proof: it waits for the server's.
pub struct ScramProof {
    expected: Vec<u8>,
}

impl fmt::Debug for ScramProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramProof").finish_non_exhaustive()
    }
}

impl ScramProof {
    /// Verifies that the server knows the password, too.
    ///
    /// # Errors
    /// `ByServer` if the server refuses, or does not know it; `Malformed`.
    pub fn check(self, message: &[u8]) -> Result<(), SaslError> {
        const MALFORMED: SaslError = SaslError::Malformed("last SCRAM message");
        let text = std::str::from_utf8(message).map_err(|_| MALFORMED)?;
        if let Some(error) = text.strip_prefix("e=") {
            return Err(SaslError::ByServer(error.to_owned()));
        }
        let signature = text.split(',').next().and_then(|field| field.strip_prefix("v=")).ok_or(MALFORMED)?;
        let signature = BASE64.decode(signature).map_err(|_| MALFORMED)?;
        if !bool::from(signature.ct_eq(&self.expected)) {
            return Err(SaslError::ByServer("it does not know the password".to_owned()));
        }
        Ok(())
    }
}

fn xor(a: &[u8], b: &[u8]) -> Vec<u8> {
    a.iter().zip(b).map(|(a, b)| a ^ b).collect()
}

/// Whether this is a valid nonce: printable, without commas, not too long.
fn is_nonce(text: &str) -> bool {
    (1..=NONCE_BYTES_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Restores a name in which `=` and `,` are written as `=3D` and `=2C`.
fn unescaped(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut out = parts.next()?.to_owned();
    for part in parts {
        let (sign, rest) = part.split_at_checked(2)?;
        out.push(match sign {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        out.push_str(rest);
    }
    Some(out)
}
