//! A stand-in for a KDC and a client, with which tests and the fuzz target make messages that real ones would not send.

use std::time::Duration;

use der::Tag;

use crate::asn1::{Fields, encode, integer, message, octets, sequence, time};
use crate::key::{Key, Usage};
use crate::messages::{self, VERSION, encrypted, typed_octets};
use crate::negotiation::{ACCEPTOR_SUBKEY, SEALED, header, sign};
use crate::{EncryptionType, Principal};

pub const SERVICE: &str = "kafka/db1@EXAMPLE.TEST";
const SESSION_KEY: u8 = 0xee;

/// A keytab for [`SERVICE`]. Each byte of a key is its version.
#[must_use]
pub fn keytab(versions: &[u8]) -> Vec<u8> {
    let mut file = vec![5, 2];
    for &version in versions {
        let name = b"\0\x02\0\x0cEXAMPLE.TEST\0\x05kafka\0\x03db1";
        let entry = [&name[..], &[0; 8], &[version, 0, 18, 0, 32], key(version).bytes()].concat();
        file.extend((entry.len() as u32).to_be_bytes());
        file.extend(entry);
    }
    file
}

/// What the KDC and the client put into their messages.
#[derive(Clone)]
pub struct Login {
    pub client: &'static str,
    pub service: &'static str,
    /// The version that the ticket names.
    pub key_version: u8,
    /// The version that encrypts it.
    pub key: u8,
    pub key_type: EncryptionType,
    pub session_key_type: EncryptionType,
    pub ticket_flags: u32,
    pub transited: &'static str,
    pub authorization_bytes: usize,
    pub start: Duration,
    pub end: Duration,
    pub time: Duration,
    pub is_mutual: bool,
    pub is_sealed: bool,
    pub security_layer: u8,
}

impl Login {
    /// A valid one for key version 1.
    #[must_use]
    pub fn new(client: &'static str, now: Duration) -> Self {
        Self {
            client,
            service: SERVICE,
            key_version: 1,
            key: 1,
            key_type: EncryptionType::AES256,
            session_key_type: EncryptionType::AES256,
            ticket_flags: 0,
            transited: "",
            authorization_bytes: 0,
            start: now,
            end: now + Duration::from_secs(3600),
            time: now,
            is_mutual: false,
            is_sealed: false,
            security_layer: 1,
        }
    }

    /// Not yet encrypted.
    #[must_use]
    pub fn ticket(&self) -> Vec<u8> {
        let (realm, name) = principal(self.client);
        let fields = [
            (0, encode(Tag::BitString, &[&[0][..], &self.ticket_flags.to_be_bytes()].concat())),
            (1, typed_octets(self.session_key_type.0, key(SESSION_KEY).bytes())),
            (2, realm),
            (3, name),
            (4, typed_octets(1, self.transited.as_bytes())),
            (5, time(self.start)),
            (7, time(self.end)),
            (10, encode(Tag::Sequence, &typed_octets(1, &vec![0; self.authorization_bytes]))),
        ];
        message(messages::ENC_TICKET_PART, &fields)
    }

    /// Not yet encrypted.
    #[must_use]
    pub fn authenticator(&self) -> Vec<u8> {
        let (realm, name) = principal(self.client);
        let mut checksum = [0; 24];
        checksum[messages::GSS_FLAGS_POSITION] = if self.is_mutual { messages::GSS_MUTUAL } else { 0 };
        let fields = [
            (0, integer(VERSION)),
            (1, realm),
            (2, name),
            (3, typed_octets(messages::GSS_CHECKSUM, &checksum)),
            (4, integer(self.time.subsec_micros())),
            (5, time(self.time)),
            (7, integer(-2)),
        ];
        message(messages::AUTHENTICATOR, &fields)
    }

    /// The client's first message. No two are the same.
    #[must_use]
    pub fn first(&self) -> Vec<u8> {
        self.first_with(&self.ticket(), &self.authenticator())
    }

    #[must_use]
    pub fn first_with(&self, ticket: &[u8], authenticator: &[u8]) -> Vec<u8> {
        let (realm, name) = principal(self.service);
        let cipher = octets(&key(self.key).encrypt(Usage::Ticket, ticket));
        let part = sequence(&[(0, integer(self.key_type.0)), (1, integer(self.key_version)), (2, cipher)]);
        let fields = [
            (0, integer(VERSION)),
            (1, integer(messages::AP_REQ)),
            (2, encode(Tag::BitString, &[0; 5])),
            (3, message(messages::TICKET, &[(0, integer(VERSION)), (1, realm), (2, name), (3, part)])),
            (4, encrypted(&key(SESSION_KEY), Usage::Authenticator, authenticator)),
        ];
        messages::frame(messages::REQUEST_TOKEN, &message(messages::AP_REQ, &fields))
    }

    /// The client's other messages, after the response to its first one. The last one has the authorization id `root`.
    #[must_use]
    pub fn rest(&self, response: &[u8]) -> Vec<Vec<u8>> {
        let (key, flags) = match self.is_mutual {
            true => (subkey(response).expect("the server proves its identity"), ACCEPTOR_SUBKEY),
            false => (key(SESSION_KEY), 0),
        };
        let choice = [&[self.security_layer, 0, 0, 0][..], b"root"].concat();
        let last = if self.is_sealed {
            let header = header(flags | SEALED, 0);
            [&header[..], &key.encrypt(Usage::InitiatorWrap, &[&choice[..], &header].concat())].concat()
        } else {
            sign(&key, Usage::InitiatorWrap, header(flags, 0), &choice)
        };
        self.is_mutual.then(Vec::new).into_iter().chain([last]).collect()
    }
}

fn key(byte: u8) -> Key {
    Key::new("key", EncryptionType::AES256, &[byte; 32]).expect("it has the length of this type")
}

fn subkey(token: &[u8]) -> Option<Key> {
    let reply = Fields::of_message(messages::AP_REP, messages::unframe(messages::REPLY_TOKEN, token).ok()?)?;
    let part = key(SESSION_KEY).decrypt(Usage::Reply, reply.sequence(2)?.octets(2)?)?;
    let (kind, bytes) = messages::raw_key(&Fields::of_message(messages::ENC_AP_REP_PART, &part)?, 2)?;
    Key::new("subkey", kind, bytes).ok()
}

/// The encoded realm and name.
fn principal(text: &str) -> (Vec<u8>, Vec<u8>) {
    let Principal { components, realm } = Principal::parse(text);
    let string = |text: &String| encode(Tag::GeneralString, text.as_bytes());
    let components: Vec<u8> = components.iter().flat_map(string).collect();
    (string(&realm), sequence(&[(0, integer(1)), (1, encode(Tag::Sequence, &components))]))
}
