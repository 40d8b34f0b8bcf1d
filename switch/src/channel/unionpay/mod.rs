//! UnionPay. It has no adapter: its payments pass through a channel of the platform's own, and its
//! bills are read from files.

pub mod bill;
