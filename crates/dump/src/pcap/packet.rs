//! Decodes the layers of a packet: link, IP and TCP.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use etherparse::{LaxNetSlice, LaxSlicedPacket, TransportSlice};

const NULL: u32 = 0;
const ETHERNET: u32 = 1;
const RAW: u32 = 101;
const RAW_BSD: u32 = 12;
const LOOP: u32 = 108;
const LINUX_COOKED: u32 = 113;
const IPV4: u32 = 228;
const IPV6: u32 = 229;
const LINUX_COOKED_2: u32 = 276;

/// A TCP segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The sender.
    pub from: SocketAddr,
    /// The receiver.
    pub to: SocketAddr,
    /// Sequence number of its first byte.
    pub sequence: u32,
    /// SYN: the first segment of its direction.
    pub is_syn: bool,
    /// ACK: acknowledges received data.
    pub is_ack: bool,
    /// FIN: the last segment of its direction.
    pub is_fin: bool,
    /// RST: aborts the connection.
    pub is_rst: bool,
    /// What it carries.
    pub payload: Bytes,
}

/// The TCP segment in a packet; `None` for anything else, including IP fragments.
#[must_use]
pub fn segment(link: u32, packet: &Bytes) -> Option<Segment> {
    // Lax, because a capture may cut packets short, and with segmentation offload their length may be 0.
    let ip_after = |link_bytes: usize| LaxSlicedPacket::from_ip(packet.get(link_bytes..)?).ok();
    let layers = match link {
        ETHERNET => LaxSlicedPacket::from_ethernet(packet).ok(),
        NULL | LOOP => ip_after(4),
        RAW | RAW_BSD | IPV4 | IPV6 => ip_after(0),
        LINUX_COOKED => ip_after(16),
        LINUX_COOKED_2 => ip_after(20),
        _ => None,
    }?;
    let (from, to): (IpAddr, IpAddr) = match layers.net? {
        LaxNetSlice::Ipv4(ip) => (ip.header().source_addr().into(), ip.header().destination_addr().into()),
        LaxNetSlice::Ipv6(ip) => (ip.header().source_addr().into(), ip.header().destination_addr().into()),
        LaxNetSlice::Arp(_) => return None,
    };
    let TransportSlice::Tcp(tcp) = layers.transport? else { return None };
    Some(Segment {
        from: SocketAddr::new(from, tcp.source_port()),
        to: SocketAddr::new(to, tcp.destination_port()),
        sequence: tcp.sequence_number(),
        is_syn: tcp.syn(),
        is_ack: tcp.ack(),
        is_fin: tcp.fin(),
        is_rst: tcp.rst(),
        payload: packet.slice_ref(tcp.payload()),
    })
}
