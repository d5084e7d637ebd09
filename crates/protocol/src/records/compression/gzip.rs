//! Gzip as Java reads it: one member after the other, until bytes follow that do not begin one.

use std::io::{self, Read};

use flate2::bufread::GzDecoder;

use super::Framing;

/// The magic number and the only method, deflate.
const MEMBER_START: [u8; 3] = [0x1f, 0x8b, 8];

pub(super) struct GzipReader<'a> {
    member: GzDecoder<&'a [u8]>,
    pub framing: Framing,
}

impl<'a> GzipReader<'a> {
    pub fn new(input: &'a [u8]) -> Self {
        Self { member: GzDecoder::new(input), framing: Framing::Usual }
    }

    /// Decompresses into `out`, which is not empty. Returns 0 at the end.
    pub fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.member.read(out)?;
            let rest = *self.member.get_ref();
            if count > 0 || rest.is_empty() {
                return Ok(count);
            }
            // librdkafka silently skips the records of later members, and Go's reader fails on padding.
            self.framing = Framing::Unusual;
            if !rest.starts_with(&MEMBER_START) {
                return Ok(0);
            }
            self.member.reset(rest);
        }
    }
}
