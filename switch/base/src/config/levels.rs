//! Settings for the log's format level, which is the version of its records.

use crate::engine::{Level, Namespace};

/// The initial format level, and when it is raised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LevelSettings {
    /// The lowest level at which this site leads. Only tests lower it, to act as the last release.
    pub floor: Level,
    /// The level at which a new log begins.
    pub first: Level,
    /// The namespace that a new log gets if this site is the first leader of shard 0.
    pub namespace: Namespace,
    /// How long all sites must support a higher level before it is raised automatically, in
    /// microseconds, or 0 for never.
    pub after_us: u64,
}

impl Default for LevelSettings {
    /// The newest level, without a namespace or an automatic rise.
    fn default() -> Self {
        Self { floor: Level::FLOOR, first: Level::NEWEST, namespace: Namespace::NONE, after_us: 0 }
    }
}

/// A random namespace. A configured one would be copied to other deployments with the file.
pub(super) fn random_namespace() -> Namespace {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes).expect("AWS-LC aborts if the system has no random numbers");
    Namespace::from_bytes(bytes)
}
