//! Verifies a client's ticket and authenticator (RFC 4120, section 3.2.3).

use std::ops::Range;
use std::time::Duration;

use crate::key::{Key, Usage};
use crate::messages::{self, ApRequest, Authenticator, Ticket};
use crate::replay::Seen;
use crate::{Keytab, Mismatch, Negotiation, Principal, Refusal, ReplayCache};

/// How many keys are tried on one ticket.
const KEYS_TRIED_MAX: usize = 4;

/// A service that accepts tickets.
pub struct Acceptor {
    pub keytab: Keytab,
    /// How far the clocks of clients and KDCs may differ from this one.
    pub clock_skew: Duration,
}

/// The server's time.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// Since 1970.
    pub now: Duration,
    /// The age of the replay cache by a monotonic clock, so that correcting the system's clock locks nobody out.
    pub uptime: Duration,
}

/// A client's first message, which is genuine, but may be outdated or replayed.
pub struct Request<'a> {
    pub client: Principal,
    clock_skew: Duration,
    validity: Range<Duration>,
    session_key: Key,
    /// The client's subkey, or else the session key.
    context_key: Key,
    /// Still encrypted.
    authenticator: &'a [u8],
    time: Duration,
    sequence: u32,
    is_mutual: bool,
}

impl Acceptor {
    /// Decrypts a client's first message.
    ///
    /// # Errors
    /// It has no valid ticket for this service, or does not come from the ticket's owner.
    pub fn open<'a>(&self, token: &'a [u8]) -> Result<Request<'a>, Refusal> {
        let request = ApRequest::of_token(token)?;
        let ticket = self.decrypt_ticket(&request)?;
        let ticket = Ticket::parse(&ticket).ok_or(Refusal::Malformed("ticket"))?;
        let session_key = Key::new("session key", ticket.session_key.0, ticket.session_key.1)?;
        let proof = session_key.decrypt(Usage::Authenticator, request.authenticator);
        let proof = proof.ok_or(Refusal::Integrity("authenticator"))?;
        let proof = Authenticator::parse(&proof).ok_or(Refusal::Malformed("authenticator"))?;
        let flaws = [
            (proof.client != ticket.client, "it belongs to another client"),
            (ticket.is_invalid, "it is postdated, and the KDC has not validated it"),
            (ticket.has_unchecked_transit, "the KDC has not checked the realms that it passed through"),
            (ticket.client.components == ["WELLKNOWN", "ANONYMOUS"], "it is anonymous"),
        ];
        if let Some((_, why)) = flaws.into_iter().find(|(applies, _)| *applies) {
            return Err(Refusal::InvalidTicket(why));
        }
        let subkey =
            proof.subkey.map(|(kind, bytes)| Key::new("client's subkey", kind, bytes)).transpose()?;
        Ok(Request {
            client: ticket.client,
            clock_skew: self.clock_skew,
            validity: ticket.start..ticket.end,
            context_key: subkey.unwrap_or_else(|| session_key.clone()),
            session_key,
            authenticator: request.authenticator,
            time: proof.time,
            sequence: proof.sequence,
            is_mutual: proof.is_mutual,
        })
    }

    fn decrypt_ticket(&self, request: &ApRequest<'_>) -> Result<Vec<u8>, Refusal> {
        let own = self.keytab.principal();
        let Some(mismatch) = request.service.difference(own) else { return self.try_keys(request) };
        // An alias of this host has the broker's key. Only the key proves whom a ticket is for, since its
        // service name is neither encrypted nor signed.
        if mismatch == Mismatch::Host
            && request.service.realm.eq_ignore_ascii_case(&own.realm)
            && let Ok(ticket) = self.try_keys(request)
        {
            return Ok(ticket);
        }
        Err(Refusal::WrongService { mismatch, requested: request.service.to_string(), own: own.to_string() })
    }

    fn try_keys(&self, request: &ApRequest<'_>) -> Result<Vec<u8>, Refusal> {
        request.key_type.suite("ticket")?;
        // The version is only a hint: a keytab that was made from a password often has the right key under another number.
        let mut keys: Vec<_> =
            self.keytab.keys.iter().filter(|(_, key)| key.kind() == request.key_type).collect();
        keys.sort_by_key(|(version, _)| Some(*version) != request.key_version);
        let mut tried = keys.into_iter().take(KEYS_TRIED_MAX);
        tried.find_map(|(_, key)| key.decrypt(Usage::Ticket, request.ticket)).ok_or_else(|| {
            let keytab = self.keytab.versions();
            match request.key_version {
                Some(ticket) if !keytab.contains(&ticket) => Refusal::KeyVersion { ticket, keytab },
                _ => Refusal::WrongKey(request.key_type),
            }
        })
    }
}

impl Request<'_> {
    /// Returns the rest of the exchange, and the response to the client. `random` becomes a key.
    ///
    /// # Errors
    /// The ticket or the authenticator is not valid at this time, or the authenticator is replayed.
    pub fn accept(
        self,
        replays: &ReplayCache,
        clock: Clock,
        random: [u8; 32],
    ) -> Result<(Negotiation, Vec<u8>), Refusal> {
        self.check_times(clock.now)?;
        match replays.insert(&self.client, self.authenticator, self.time, clock, self.clock_skew) {
            Seen::Before => Err(Refusal::Replay),
            // The client must sign its last message with a new key, so a recorded exchange is of no use.
            Seen::Never | Seen::Unknown if self.is_mutual => {
                let subkey = self.context_key.renewed(random);
                // Some clients read this number as signed.
                let sequence = self.sequence >> 2;
                let reply = messages::reply(&self.session_key, self.time, &subkey, sequence);
                Ok((Negotiation::after_reply(subkey, sequence), reply))
            }
            Seen::Unknown => Err(Refusal::PossibleReplay(clock.now.saturating_sub(self.time).as_secs())),
            Seen::Never => Ok(Negotiation::offer(self.context_key, 0, self.sequence)),
        }
    }

    fn check_times(&self, now: Duration) -> Result<(), Refusal> {
        let excess = |difference: Duration| (difference > self.clock_skew).then_some(difference.as_secs());
        if let Some(seconds) = excess(now.abs_diff(self.time)) {
            let direction = if self.time > now { "ahead of" } else { "behind" };
            return Err(Refusal::ClockSkew { seconds, direction, limit: self.clock_skew.as_secs() });
        }
        let early = excess(self.validity.start.saturating_sub(now)).map(Refusal::NotYetValid);
        let late = excess(now.saturating_sub(self.validity.end)).map(Refusal::Expired);
        early.or(late).map_or(Ok(()), Err)
    }
}
