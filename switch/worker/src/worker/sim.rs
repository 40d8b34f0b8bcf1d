//! The seeded simulation of whole clusters.
//!
//! Sites with their real workers, engines, replicas and logs on simulated disks run in one thread
//! in virtual time. One seed decides everything: client requests, network loss, delay, duplication
//! and partitions, slow or failing disks, power loss, process deaths in the middle of a turn, and
//! the providers' responses. Throughout, the checker (`check`) tests the invariants against the
//! providers' ledgers, the committed logs and every response. Then all faults end, and all work
//! must finish within bounded time.
//!
//! The simulation drives the real loop iterations (*turns*) of [`super::Worker`] and replaces only
//! the network thread, the disk and the clock. It is inside the crate because it breaks rules on
//! purpose, and no shippable build may contain the switches for that: a cargo feature would be
//! turned on for the product too whenever both are built together.
//!
//! A violated invariant prints its seed and how to replay it.
//!
//! | file | what |
//! |---|---|
//! | `cluster` | the event queue, sites, members, clients, payers and fault injection |
//! | `cluster/availability` | whether merchants can pay during a long fault |
//! | `cluster/liveness` | whether payments end or raise their alarm while a minority is faulty |
//! | `cluster/congestion` | full links, providers' quotas and flash sales |
//! | `faults` | which faults, when |
//! | `setup` | the parameters that a seed picks at the start |
//! | `site`, `disk` | a site across restarts, its disk in virtual time |
//! | `client` | simulated gateways; the providers are in `engine::testing` |
//! | `cluster/captures` | merchants who race captures and voids |
//! | `check` | the invariants |
//! | `rig` | test hooks that make Raft reject blocks early |
//! | `trace` | the hash of a run's events |
//! | `manual` | sites whose turns a test runs itself |
//! | `blocked` | one shard that cannot propose |
//! | `forced` | a forced quorum during a switch, after which the old majority returns |
//! | `handover` | a leader that waits for card purchases |
//! | `proposals` | blocks that are split, rejected or unreadable |
//! | `history` | payments that were evicted from memory, and a store that fails |
//! | `level` | format levels: how a log begins, and what waits while one rises |
//! | `report` | when the status report is refreshed |

mod blocked;
mod check;
mod client;
mod cluster;
mod disk;
mod faults;
mod forced;
mod handover;
mod history;
mod level;
mod manual;
mod operators;
mod proposals;
mod replaced;
mod report;
mod rig;
mod setup;
mod site;
mod tests;
mod trace;
mod watermarks;

pub(super) use rig::Rig;
