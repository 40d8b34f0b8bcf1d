//! The request and response bodies for operating the cluster.

mod breakers;
mod drain;
mod kek;
mod restore;
mod route;
mod shards;
mod status;

pub use breakers::*;
pub use drain::*;
pub use kek::*;
pub use restore::*;
pub use route::*;
pub use shards::*;
pub use status::*;
