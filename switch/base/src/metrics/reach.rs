//! What sites know about each other: their disks, their lags, and faults of peer connections.

/// A site's copy of the log, as this site sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SiteHealth {
    /// Site ID.
    pub site: u8,
    /// Whether the site's log writes hang.
    pub disk_hung: bool,
    /// The age of the oldest committed change that it lacks, seconds. `None`: unknown.
    pub lag_s: Option<u32>,
}

/// What is wrong with the direct connection to a running peer. Sites exchange these values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum LinkFault {
    /// No traffic passes, although other sites reach the peer.
    Cut = 1,
    /// TCP passes, but QUIC times out.
    UdpBlocked = 2,
    /// QUIC passes, but the TCP connections that detect a crash do not.
    TcpBlocked = 3,
    /// QUIC loses many packets.
    PacketLoss = 4,
    /// The QUIC handshake or the greeting fails.
    Rejected = 5,
}

impl LinkFault {
    /// All causes.
    pub const ALL: [Self; 5] =
        [Self::Cut, Self::UdpBlocked, Self::TcpBlocked, Self::PacketLoss, Self::Rejected];

    /// The name used in labels and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cut => "cut",
            Self::UdpBlocked => "udp_blocked",
            Self::TcpBlocked => "tcp_blocked",
            Self::PacketLoss => "packet_loss",
            Self::Rejected => "rejected",
        }
    }

    /// The cause, for operators.
    pub fn text(self) -> &'static str {
        match self {
            Self::Cut => "link cut",
            Self::UdpBlocked => "UDP blocked",
            Self::TcpBlocked => "TCP blocked",
            Self::PacketLoss => "packet loss",
            Self::Rejected => "handshake rejected",
        }
    }
}

/// Why the round trip to a site is too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LatencyCause {
    /// No probe has measured the link.
    Unknown,
    /// Probes are fast, so packets wait inside one of the two sites.
    BusySite,
    /// Probes are slow too.
    SlowLink,
}

impl LatencyCause {
    /// All causes, in the order of their discriminants.
    pub const ALL: [Self; 3] = [Self::Unknown, Self::BusySite, Self::SlowLink];

    /// The cause and its remedy, for operators.
    pub fn text(self) -> &'static str {
        match self {
            Self::Unknown => "the cause is unknown; check the link and both sites' CPU load",
            Self::BusySite => "the link is fast, but a site is busy; reduce the load or add CPU",
            Self::SlowLink => "the link is slow; repair it, or raise replication.round_trip_ms",
        }
    }
}
