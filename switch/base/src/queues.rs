//! Queues between the threads of a site, the leaders of shards, and load shedding.

pub mod books;
pub mod card;
pub mod cluster_view;
pub mod copies;
pub mod digests;
pub mod exchange;
pub mod inbox;
pub mod lease_gate;
pub mod overload;
pub mod peer_inbox;
pub mod pings;
pub mod reach;
pub mod requests;
