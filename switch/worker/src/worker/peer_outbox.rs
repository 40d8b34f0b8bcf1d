//! Gathers the Raft messages of one *turn* (iteration of the worker's loop) into packets per site.
//! Blocks (log entries) go into a *bulk* packet, so that they do not delay the *urgent* one.

use std::sync::Arc;

use raft::eraftpb::{Message, MessageType};

use super::shard::Shard;
use crate::queues::cluster_view::{ClusterView, PeerRoute, Urgency};
use crate::replica::message;

/// The size at which a packet is sent before the turn ends.
const PACKET_BYTES: usize = 4 << 20;
/// The most memory that an empty packet starts with, bytes.
const RESERVED_MAX: usize = 64 << 10;

pub(super) struct PeerOutbox {
    cluster_view: Arc<ClusterView>,
    open: Vec<OpenPackets>,
    defers: Defer,
}

/// Which messages wait for another urgent one, or for the next tick that wakes the worker.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Defer {
    Nothing,
    /// Heartbeat responses: this site's own heartbeats will carry them.
    Responses,
    /// Heartbeats too: acknowledgements will soon carry both.
    Heartbeats,
}

impl Defer {
    fn applies_to(self, message: &Message) -> bool {
        is_periodic(message)
            && match self {
                Self::Nothing => false,
                Self::Responses => message.get_msg_type() == MessageType::MsgHeartbeatResponse,
                Self::Heartbeats => true,
            }
    }
}

#[derive(Default)]
struct OpenPackets {
    /// The urgent packet and the bulk packet.
    packets: [Vec<u8>; 2],
    /// Whether the urgent packet is sent in this turn.
    is_due: bool,
    /// Whether blocks were dropped in this turn.
    dropped: bool,
    /// How often the peer connection had been lost at the last check.
    losses: u64,
}

impl PeerOutbox {
    pub(super) fn new(cluster_view: Arc<ClusterView>) -> Self {
        let open = (0..cluster_view.sites()).map(|_| OpenPackets::default()).collect();
        Self { cluster_view, open, defers: Defer::Nothing }
    }

    /// Releases the deferred messages, and sets which wait next.
    pub(super) fn tick(&mut self, defers: Defer) {
        self.defers = defers;
        for open in &mut self.open {
            open.is_due = !open.packets[Urgency::Urgent as usize].is_empty();
        }
    }

    pub(super) fn grow(&mut self, sites: u8) {
        self.open.resize_with(sites.into(), OpenPackets::default);
    }

    pub(super) fn add(&mut self, shard: u16, messages: &mut Vec<Message>) {
        for message in messages.drain(..) {
            let site = message.to as usize;
            let Some(open) = site.checked_sub(1).and_then(|at| self.open.get_mut(at)) else {
                continue;
            };
            let urgency = if message::is_bulk(&message) { Urgency::Bulk } else { Urgency::Urgent };
            open.is_due |= urgency == Urgency::Urgent && !self.defers.applies_to(&message);
            let packet = &mut open.packets[urgency as usize];
            message::encode(shard, &message, packet);
            if packet.len() > PACKET_BYTES {
                let sent = offer(&self.cluster_view, site as u8, urgency, packet);
                open.dropped |= !sent && urgency == Urgency::Bulk;
            }
        }
    }

    /// Sends the open packets. Blocks for a site that does not keep up are dropped, and a lost
    /// connection loses the packets in flight. In both cases the replicas must probe before they
    /// send more.
    pub(super) fn send(&mut self, shards: &mut [Shard]) {
        for site in self.send_packets() {
            for shard in &mut *shards {
                shard.replica.report_unreachable(u64::from(site));
            }
        }
    }

    /// Returns the sites that blocks may not have reached.
    fn send_packets(&mut self) -> impl Iterator<Item = u8> + '_ {
        let cluster_view = &self.cluster_view;
        self.open.iter_mut().enumerate().filter_map(move |(at, open)| {
            let site = at as u8 + 1;
            let mut lost = std::mem::take(&mut open.dropped);
            let urgent = std::mem::take(&mut open.is_due).then_some(Urgency::Urgent);
            for urgency in urgent.into_iter().chain([Urgency::Bulk]) {
                let packet = &mut open.packets[urgency as usize];
                let sent = packet.is_empty() || offer(cluster_view, site, urgency, packet);
                lost |= !sent && urgency == Urgency::Bulk;
            }
            let losses = cluster_view.route(site).map_or(0, PeerRoute::losses);
            lost |= std::mem::replace(&mut open.losses, losses) != losses;
            lost.then_some(site)
        })
    }
}

/// Whether a message is a heartbeat, or its response, that no read barrier waits for.
fn is_periodic(message: &Message) -> bool {
    matches!(message.get_msg_type(), MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse)
        && message.context.is_empty()
}

fn offer(cluster_view: &ClusterView, site: u8, urgency: Urgency, packet: &mut Vec<u8>) -> bool {
    // The next packet is probably as long, and growing it would copy it several times.
    let next = Vec::with_capacity((packet.len() * 3 / 2).min(RESERVED_MAX));
    let packet = std::mem::replace(packet, next);
    cluster_view.route(site).is_some_and(|route| route.offer(urgency, packet))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::eraftpb::Entry;

    fn blocks(to: u64, bytes: usize) -> Vec<Message> {
        let entry = Entry { data: vec![7; bytes].into(), ..Entry::default() };
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgAppend);
        (message.from, message.to) = (1, to);
        message.set_entries(vec![entry].into());
        vec![message]
    }

    #[test]
    fn heartbeats_of_a_busy_site_share_a_packet_or_wait_one_tick() {
        let cluster_view = Arc::new(ClusterView::new(1, 2, 1));
        let route = cluster_view.route(2).unwrap();
        route.set_up(true);
        let mut outbox = PeerOutbox::new(Arc::clone(&cluster_view));
        let add = |outbox: &mut PeerOutbox, msg_type, context: &'static [u8]| {
            let message =
                Message { msg_type, to: 2, context: context.into(), ..Message::default() };
            outbox.add(0, &mut vec![message]);
            outbox.send(&mut []);
            route.queue(Urgency::Urgent.into()).take().map_or(0, |packet| packet.len())
        };
        let one = add(&mut outbox, MessageType::MsgHeartbeat, b"");
        assert!(one > 0);
        outbox.tick(Defer::Heartbeats);
        assert_eq!(add(&mut outbox, MessageType::MsgHeartbeat, b""), 0);
        assert_eq!(add(&mut outbox, MessageType::MsgAppendResponse, b""), 2 * one);
        assert_eq!(add(&mut outbox, MessageType::MsgHeartbeat, b"read"), one + 4);
        assert_eq!(add(&mut outbox, MessageType::MsgHeartbeatResponse, b""), 0);
        outbox.tick(Defer::Heartbeats);
        assert_eq!(add(&mut outbox, MessageType::MsgHeartbeat, b""), 2 * one);
        outbox.tick(Defer::Responses);
        assert_eq!(add(&mut outbox, MessageType::MsgHeartbeatResponse, b""), 0);
        assert_eq!(add(&mut outbox, MessageType::MsgHeartbeat, b""), 2 * one);
        assert_eq!(add(&mut outbox, MessageType::MsgHeartbeatResponse, b"read"), one + 4);
    }

    #[test]
    fn a_site_is_probed_after_dropped_blocks_or_a_lost_connection() {
        let cluster_view = Arc::new(ClusterView::new(1, 3, 1));
        let mut peer_outbox = PeerOutbox::new(Arc::clone(&cluster_view));
        let sent = |peer_outbox: &mut PeerOutbox| peer_outbox.send_packets().collect::<Vec<u8>>();
        cluster_view.route(2).unwrap().set_up(true);
        cluster_view.route(3).unwrap().set_up(true);
        sent(&mut peer_outbox);
        peer_outbox.add(0, &mut blocks(2, 100));
        assert_eq!(sent(&mut peer_outbox), [0; 0], "it is on its way");
        cluster_view.route(2).unwrap().set_up(false);
        assert_eq!(sent(&mut peer_outbox), [2], "what was on it may be gone");
        assert_eq!(sent(&mut peer_outbox), [0; 0], "told once");
        peer_outbox.add(0, &mut blocks(2, 100));
        assert_eq!(sent(&mut peer_outbox), [2], "there is no link");
        // Too large to wait for the end of the turn, so the first part is lost at once.
        peer_outbox.add(0, &mut blocks(2, PACKET_BYTES + 1));
        cluster_view.route(2).unwrap().set_up(true);
        assert_eq!(sent(&mut peer_outbox), [2]);
        assert_eq!(sent(&mut peer_outbox), [0; 0]);
    }
}
