//! Blocks of a hundred loopback ports, one for each deployment.

use std::net::{TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

/// The blocks lie below those of the load generator's own deployments.
const FIRST: u16 = 10_000;
const BLOCKS: u32 = 100;
/// Each block has a lock port, counted from this one. Whoever listens on it owns the block.
const FIRST_LOCK: u16 = 9_900;

/// A block that no test of any process gets until this is dropped, even while its ports are unused.
pub struct Ports {
    pub base: u16,
    _lock: Option<TcpListener>,
}

impl Ports {
    /// `PAYSWITCH_TEST_PORTS` names the only block that tests may use, one after the other.
    pub fn reserve() -> Self {
        if let Ok(base) = std::env::var("PAYSWITCH_TEST_PORTS") {
            let base = base.parse().expect("PAYSWITCH_TEST_PORTS is a port");
            return Self { base, _lock: None };
        }
        // Rotating through the blocks leaves a released one alone while its processes exit.
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let start =
            std::process::id().wrapping_mul(37).wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
        let mut bases =
            (0..BLOCKS).map(|step| FIRST + (start.wrapping_add(step) % BLOCKS) as u16 * 100);
        bases.find_map(Self::at).expect("a free block of ports")
    }

    fn at(base: u16) -> Option<Self> {
        // The lock comes first, because probing another test's ports could fail its own bind.
        let lock = TcpListener::bind(("127.0.0.1", FIRST_LOCK + (base - FIRST) / 100)).ok()?;
        let is_free = |port| {
            UdpSocket::bind(("127.0.0.1", port)).is_ok()
                && TcpListener::bind(("127.0.0.1", port)).is_ok()
        };
        (base..base + 100).all(is_free).then_some(Self { base, _lock: Some(lock) })
    }

    /// The option that keeps a program within the block.
    pub fn option(&self) -> String {
        format!("--port-base={}", self.base)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_taken_while_none_of_its_ports_is_in_use() {
        let first = (0..BLOCKS as u16).find_map(|block| Ports::at(FIRST + block * 100)).unwrap();
        assert!(Ports::at(first.base).is_none());
    }
}
