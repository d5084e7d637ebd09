//! Reads capture files: pcap in either byte order, with micro- or nanoseconds, and pcapng.
//!
//! This uses the parsers of `pcap-parser`, but not its readers: those need the whole file header from their first `read`,
//! which a pipe does not promise, and do not say why reading failed.

use std::io::{self, BufReader, Read};

use bytes::Bytes;
use nom::{IResult, Needed};
use pcap_parser::traits::PcapNGPacketBlock;
use pcap_parser::{
    Block, EPB_MAGIC, IDB_MAGIC, SHB_MAGIC, SPB_MAGIC, parse_block_be, parse_block_le, parse_pcap_frame,
    parse_pcap_frame_be, parse_pcap_header, parse_sectionheaderblock, parse_unknownblock_be,
    parse_unknownblock_le,
};

use crate::limits::PACKET_BYTES_MAX;

const NO_CAPTURE: &str = "neither pcap nor pcapng";
const DAMAGED: &str = "a block is damaged";
/// Maximum number of interfaces in a pcapng section.
const INTERFACES_MAX: usize = 1024;
/// Maximum size of a block in addition to its packet.
const BLOCK_EXTRA_BYTES: usize = 64 << 10;

/// One packet.
#[derive(Clone, Debug)]
pub struct Packet {
    /// When it was captured, in microseconds since 1970.
    pub time_us: i64,
    /// The link type's number in capture files.
    pub link: u32,
    /// Its bytes, including the link header.
    pub bytes: Bytes,
}

#[derive(Clone, Copy)]
struct Interface {
    link: u32,
    /// Time units per second.
    units: u64,
}

enum CaptureFormat {
    Unknown,
    Pcap { interface: Interface, is_big_endian: bool },
    Pcapng { interfaces: Vec<Interface>, is_big_endian: bool },
}

/// Reads the packets of a capture.
pub struct Capture<R> {
    from: BufReader<R>,
    format: CaptureFormat,
    block: Vec<u8>,
}

fn invalid(why: &str) -> io::Error {
    let advised = format!("{why}: `tcpdump -w FILE` writes a capture that can be read");
    io::Error::new(io::ErrorKind::InvalidData, advised)
}

/// A value, or how many bytes are missing, or what is wrong.
type Parsed<T> = Result<T, nom::Err<&'static str>>;

fn parsed<T, E>(result: IResult<&[u8], T, E>, why: &'static str) -> Parsed<T> {
    result.map(|(_, value)| value).map_err(|error| error.map(|_| why))
}

impl<R: Read> Capture<R> {
    /// Reads the file header.
    ///
    /// # Errors
    /// When it is not a capture.
    pub fn open(from: R) -> io::Result<Self> {
        let from = BufReader::with_capacity(1 << 20, from);
        let mut capture = Self { from, format: CaptureFormat::Unknown, block: Vec::new() };
        match capture.next_block() {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(invalid(NO_CAPTURE)),
            head => head.map(|_| capture),
        }
    }

    /// The next packet; `None` at the end, even if that is within a packet.
    ///
    /// # Errors
    /// When the data is not a packet.
    pub fn next_packet(&mut self) -> io::Result<Option<Packet>> {
        loop {
            match self.next_block() {
                Ok(None) => {}
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
                next => return next,
            }
        }
    }

    /// Whether all input that has arrived is used up, so that the next read may wait.
    pub(super) fn is_drained(&self) -> bool {
        self.from.buffer().is_empty()
    }

    /// Waits only for the bytes that the parser asks for: a pipe may pause after any block.
    fn next_block(&mut self) -> io::Result<Option<Packet>> {
        self.block.clear();
        loop {
            let missing = match self.format.parse(&self.block) {
                Ok(packet) => return Ok(packet),
                Err(nom::Err::Incomplete(Needed::Size(missing))) => missing.get(),
                Err(nom::Err::Incomplete(Needed::Unknown)) => 1,
                Err(nom::Err::Error(why) | nom::Err::Failure(why)) => return Err(invalid(why)),
            };
            let present = self.block.len();
            if missing > PACKET_BYTES_MAX + BLOCK_EXTRA_BYTES - present {
                return Err(invalid("a packet is larger than packets are"));
            }
            self.block.resize(present + missing, 0);
            self.from.read_exact(&mut self.block[present..])?;
        }
    }
}

impl CaptureFormat {
    /// Parses the file header or one block, which need not be a packet.
    fn parse(&mut self, bytes: &[u8]) -> Parsed<Option<Packet>> {
        match self {
            Self::Pcap { interface, is_big_endian } => {
                let parse = if *is_big_endian { parse_pcap_frame_be } else { parse_pcap_frame };
                let frame = parsed(parse(bytes), DAMAGED)?;
                let time = u64::from(frame.ts_sec) * interface.units + u64::from(frame.ts_usec);
                Ok(Some(packet(*interface, time, frame.data)))
            }
            // Byte order and interfaces may change with each section.
            _ if bytes.starts_with(&SHB_MAGIC.to_le_bytes()) => {
                let is_big_endian = parsed(parse_sectionheaderblock(bytes), DAMAGED)?.big_endian();
                *self = Self::Pcapng { interfaces: Vec::new(), is_big_endian };
                Ok(None)
            }
            Self::Pcapng { interfaces, is_big_endian } => pcapng_block(bytes, *is_big_endian, interfaces),
            Self::Unknown => {
                let head = parsed(parse_pcap_header(bytes), NO_CAPTURE)?;
                if head.is_modified_format() {
                    return Err(nom::Err::Error(NO_CAPTURE));
                }
                let units = if head.is_nanosecond_precision() { 1_000_000_000 } else { 1_000_000 };
                let interface = Interface { link: head.network.0.cast_unsigned() & 0x0fff_ffff, units };
                *self = Self::Pcap { interface, is_big_endian: head.is_bigendian() };
                Ok(None)
            }
        }
    }
}

fn pcapng_block(
    bytes: &[u8],
    is_big_endian: bool,
    interfaces: &mut Vec<Interface>,
) -> Parsed<Option<Packet>> {
    // The frame comes first: for a wrong length within a block, the block's own parser would ask for more bytes forever.
    let frame = if is_big_endian { parse_unknownblock_be } else { parse_unknownblock_le };
    let kind = parsed(frame(bytes), DAMAGED)?.block_type;
    let kind = if is_big_endian { kind.swap_bytes() } else { kind };
    if ![IDB_MAGIC, EPB_MAGIC, SPB_MAGIC].contains(&kind) {
        return Ok(None);
    }
    let parse = if is_big_endian { parse_block_be } else { parse_block_le };
    let (_, block) = parse(bytes).map_err(|_| nom::Err::Error(DAMAGED))?;
    let (index, time, data) = match &block {
        Block::EnhancedPacket(block) => {
            (block.if_id, u64::from(block.ts_high) << 32 | u64::from(block.ts_low), block.packet_data())
        }
        Block::SimplePacket(block) => (0, 0, block.packet_data()),
        Block::InterfaceDescription(block) if interfaces.len() < INTERFACES_MAX => {
            // A power of ten, or of two if the high bit is set. `ts_resolution` refuses those of two.
            let base: u64 = if block.if_tsresol & 0x80 == 0 { 10 } else { 2 };
            let units = base.saturating_pow(u32::from(block.if_tsresol & 0x7f));
            interfaces.push(Interface { link: block.linktype.0.cast_unsigned(), units });
            return Ok(None);
        }
        _ => return Ok(None),
    };
    let interface =
        interfaces.get(index as usize).ok_or(nom::Err::Error("a packet of an unknown interface"))?;
    Ok(Some(packet(*interface, time, data)))
}

fn packet(interface: Interface, time: u64, bytes: &[u8]) -> Packet {
    let time_us =
        i64::try_from(u128::from(time) * 1_000_000 / u128::from(interface.units)).unwrap_or(i64::MAX);
    Packet { time_us, link: interface.link, bytes: Bytes::copy_from_slice(bytes) }
}
