//! Containers and timer queues. They know nothing about payments.

pub(crate) mod hasher;
mod pages;
pub mod prefetch;
mod slab;
mod timer;

pub(crate) use hasher::FoldHasher;
pub(crate) use pages::Pages;
pub(crate) use slab::{Bitmap, Chunked, NIL, Slab, Snapshot};
pub(crate) use timer::{Budget, Fifo, Heap};
