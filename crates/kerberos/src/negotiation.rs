//! The end of a SASL exchange (RFC 4752, section 3.2): in wrap tokens (RFC 4121, section 4.2.6.2), the server offers security layers, and
//! the client chooses one. Like Kafka, this server offers only "none": TLS protects the traffic.

use subtle::ConstantTimeEq as _;

use crate::Refusal;
use crate::key::{Key, Usage};

const NO_SECURITY_LAYER: u8 = 1;
const HEADER_BYTES: usize = 16;
/// The client's choice has four bytes and a name.
const TOKEN_BYTES_MAX: usize = 8192;

// Flags of a wrap token.
const SENT_BY_ACCEPTOR: u8 = 1;
pub(crate) const SEALED: u8 = 2;
pub(crate) const ACCEPTOR_SUBKEY: u8 = 4;

/// An exchange whose ticket has been accepted.
pub struct Negotiation {
    key: Key,
    /// The sequence number for the offer, while the client has not yet acknowledged the server's proof of identity.
    pending_offer: Option<u32>,
}

impl Negotiation {
    pub(crate) fn after_reply(subkey: Key, sequence: u32) -> Self {
        Self { key: subkey, pending_offer: Some(sequence) }
    }

    pub(crate) fn offer(key: Key, flags: u8, sequence: u32) -> (Self, Vec<u8>) {
        let header = header(flags | SENT_BY_ACCEPTOR, sequence);
        let token = sign(&key, Usage::AcceptorWrap, header, &[NO_SECURITY_LAYER, 0, 0, 0]);
        (Self { key, pending_offer: None }, token)
    }

    /// Handles the client's next message. Returns the next state with a response, or `None` if the client is now authenticated.
    ///
    /// # Errors
    /// The message is not from the ticket's owner, or asks for a security layer.
    pub fn step(self, message: &[u8]) -> Result<Option<(Self, Vec<u8>)>, Refusal> {
        match self.pending_offer {
            Some(sequence) if message.is_empty() => {
                Ok(Some(Self::offer(self.key, ACCEPTOR_SUBKEY, sequence)))
            }
            Some(_) => Err(Refusal::Malformed("acknowledgement of the server's token")),
            None => {
                match verify(&self.key, message).ok_or(Refusal::Integrity("client's last message"))?[..] {
                    // An authorization id may follow. Clients disagree on what it is, and only the ticket determines the user.
                    [NO_SECURITY_LAYER, _, _, _, ..] => Ok(None),
                    _ => Err(Refusal::Unsupported("a SASL security layer (auth-int or auth-conf)")),
                }
            }
        }
    }
}

/// Bytes 4 to 7, the extra count and the rotation count, are zero.
pub(crate) fn header(flags: u8, sequence: u32) -> [u8; HEADER_BYTES] {
    let [a, b, c, d] = sequence.to_be_bytes();
    [5, 4, flags, 0xff, 0, 0, 0, 0, 0, 0, 0, 0, a, b, c, d]
}

pub(crate) fn sign(key: &Key, usage: Usage, mut header: [u8; HEADER_BYTES], payload: &[u8]) -> Vec<u8> {
    let checksum = key.checksum(usage, &[payload, &header].concat());
    header[5] = checksum.len() as u8;
    [&header, payload, &checksum].concat()
}

/// The payload of a client's wrap token. It sends only one, so the sequence number does not matter.
fn verify(key: &Key, token: &[u8]) -> Option<Vec<u8>> {
    let (&(mut header), body) = token.split_first_chunk::<HEADER_BYTES>()?;
    let [5, 4, flags, 0xff, ..] = header else { return None };
    if flags & SENT_BY_ACCEPTOR != 0 || token.len() > TOKEN_BYTES_MAX {
        return None;
    }
    let [extra, rotation] = [4, 6].map(|at| usize::from(u16::from_be_bytes([header[at], header[at + 1]])));
    let (end, start) = body.split_at(rotation.checked_rem(body.len())?);
    let body = [start, end].concat();
    if flags & SEALED != 0 {
        header[6..8].fill(0);
        let plain = key.decrypt(Usage::InitiatorWrap, &body)?;
        let padded = plain.strip_suffix(&header)?;
        return Some(padded[..padded.len().checked_sub(extra)?].to_vec());
    }
    header[4..8].fill(0);
    let (payload, checksum) = body.split_at(body.len().checked_sub(key.checksum_bytes())?);
    let expected = key.checksum(Usage::InitiatorWrap, &[payload, &header].concat());
    bool::from(expected.ct_eq(checksum)).then(|| payload.to_vec())
}
