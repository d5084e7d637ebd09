//! The parts of the messages of RFC 4120 (sections 5.3 and 5.5) that a server needs, and their GSSAPI framing (RFC 4121, section 4.1).

use std::time::Duration;

use der::Decode as _;
use der::asn1::AnyRef;

use crate::asn1::{self, Fields};
use crate::key::{Key, Usage};
use crate::{EncryptionType, Principal, Refusal};

/// Active Directory's tickets have up to 48 KB, and a client that delegates its credentials sends two.
const TOKEN_BYTES_MAX: usize = 128 << 10;

/// The encoded object identifier 1.2.840.113554.1.2.2.
const KERBEROS_5: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
pub(crate) const VERSION: i64 = 5;

// Application tags.
pub(crate) const TICKET: u32 = 1;
pub(crate) const AUTHENTICATOR: u32 = 2;
pub(crate) const ENC_TICKET_PART: u32 = 3;
pub(crate) const AP_REQ: u32 = 14;
pub(crate) const AP_REP: u32 = 15;
pub(crate) const ENC_AP_REP_PART: u32 = 27;

// Token identifiers.
pub(crate) const REQUEST_TOKEN: [u8; 2] = [1, 0];
pub(crate) const REPLY_TOKEN: [u8; 2] = [2, 0];

/// The type of the authenticator's "checksum" that contains the flags of GSSAPI.
pub(crate) const GSS_CHECKSUM: i64 = 0x8003;
pub(crate) const GSS_FLAGS_POSITION: usize = 20;
pub(crate) const GSS_MUTUAL: u8 = 2;

// Ticket flags.
const INVALID: u32 = 1 << (31 - 7);
const TRANSITED_POLICY_CHECKED: u32 = 1 << (31 - 12);

/// A key whose type may be unsupported.
pub(crate) type RawKey<'a> = (EncryptionType, &'a [u8]);

/// A client's first message. Only the encrypted parts are protected against changes.
pub(crate) struct ApRequest<'a> {
    pub service: Principal,
    pub key_type: EncryptionType,
    pub key_version: Option<u32>,
    pub ticket: &'a [u8],
    pub authenticator: &'a [u8],
}

impl<'a> ApRequest<'a> {
    pub(crate) fn of_token(token: &'a [u8]) -> Result<Self, Refusal> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Refusal::Unsupported("a GSSAPI token of more than 128 KiB"));
        }
        Self::parse(unframe(REQUEST_TOKEN, token)?).ok_or(Refusal::Malformed("Kerberos request"))
    }

    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let request = Fields::of_message(AP_REQ, bytes).filter(|it| it.integer(0) == Some(VERSION))?;
        let ticket = request.message(3, TICKET)?;
        let encrypted = ticket.sequence(3)?;
        Some(Self {
            service: ticket.principal(1)?,
            key_type: EncryptionType(encrypted.integer(0)?),
            key_version: encrypted.optional(1, Fields::unsigned)?,
            ticket: encrypted.octets(2)?,
            authenticator: request.sequence(4)?.octets(2)?,
        })
    }
}

/// What the KDC says of the client. As in Kafka, addresses and authorization data are ignored.
pub(crate) struct Ticket<'a> {
    pub client: Principal,
    pub session_key: RawKey<'a>,
    pub start: Duration,
    pub end: Duration,
    pub is_invalid: bool,
    /// It has passed through other realms, and the KDC has not checked whether they may vouch for the client.
    pub has_unchecked_transit: bool,
}

impl<'a> Ticket<'a> {
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let fields = Fields::of_message(ENC_TICKET_PART, bytes)?;
        let (flags, transited) = (fields.flags(0)?, fields.sequence(4)?.octets(1)?);
        Some(Self {
            client: fields.principal(2)?,
            session_key: raw_key(&fields, 1)?,
            start: fields.optional(6, Fields::time)?.or(fields.time(5))?,
            end: fields.time(7)?,
            is_invalid: flags & INVALID != 0,
            has_unchecked_transit: !transited.is_empty() && flags & TRANSITED_POLICY_CHECKED == 0,
        })
    }
}

/// The client's proof that it has the ticket's session key.
pub(crate) struct Authenticator<'a> {
    pub client: Principal,
    pub time: Duration,
    pub subkey: Option<RawKey<'a>>,
    pub sequence: u32,
    /// The client wants the server to prove its identity, too.
    pub is_mutual: bool,
}

impl<'a> Authenticator<'a> {
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let fields = Fields::of_message(AUTHENTICATOR, bytes)?;
        let checksum = fields.sequence(3).filter(|it| it.integer(0) == Some(GSS_CHECKSUM))?;
        let micros = fields.unsigned(4).filter(|micros| *micros < 1_000_000)?;
        Some(Self {
            client: fields.principal(1)?,
            time: fields.time(5)? + Duration::from_micros(micros.into()),
            subkey: fields.optional(6, raw_key)?,
            sequence: fields.optional(7, Fields::unsigned)?.unwrap_or(0),
            is_mutual: checksum.octets(1)?.get(GSS_FLAGS_POSITION)? & GSS_MUTUAL != 0,
        })
    }
}

/// The token that proves the server's identity. `time` is that of the authenticator.
pub(crate) fn reply(session_key: &Key, time: Duration, subkey: &Key, sequence: u32) -> Vec<u8> {
    let fields = [
        (0, asn1::time(time)),
        (1, asn1::integer(time.subsec_micros())),
        (2, typed_octets(subkey.kind().0, subkey.bytes())),
        (3, asn1::integer(sequence)),
    ];
    let part = encrypted(session_key, Usage::Reply, &asn1::message(ENC_AP_REP_PART, &fields));
    let fields = [(0, asn1::integer(VERSION)), (1, asn1::integer(AP_REP)), (2, part)];
    frame(REPLY_TOKEN, &asn1::message(AP_REP, &fields))
}

pub(crate) fn raw_key<'a>(fields: &Fields<'a>, field: usize) -> Option<RawKey<'a>> {
    let key = fields.sequence(field)?;
    Some((EncryptionType(key.integer(0)?), key.octets(1)?))
}

/// The encoding of a key or a checksum.
pub(crate) fn typed_octets(kind: i64, bytes: &[u8]) -> Vec<u8> {
    asn1::sequence(&[(0, asn1::integer(kind)), (1, asn1::octets(bytes))])
}

pub(crate) fn encrypted(key: &Key, usage: Usage, plain: &[u8]) -> Vec<u8> {
    asn1::sequence(&[(0, asn1::integer(key.kind().0)), (2, asn1::octets(&key.encrypt(usage, plain)))])
}

pub(crate) fn frame(id: [u8; 2], message: &[u8]) -> Vec<u8> {
    asn1::encode(asn1::application(0), &[KERBEROS_5, &id, message].concat())
}

pub(crate) fn unframe(id: [u8; 2], token: &[u8]) -> Result<&[u8], Refusal> {
    const MALFORMED: Refusal = Refusal::Malformed("GSSAPI token");
    let content = AnyRef::from_der(token).ok().and_then(|it| asn1::content(asn1::application(0), it));
    let inner = content.ok_or(MALFORMED)?.strip_prefix(KERBEROS_5);
    let inner =
        inner.ok_or(Refusal::Unsupported("a GSSAPI mechanism other than Kerberos 5, such as SPNEGO,"))?;
    inner.strip_prefix(&id).ok_or(MALFORMED)
}
