//! Tests of queries to all shards. The test stands in for the network thread and the worker.

use super::*;
use crate::serve::testing::{self, Cluster, Node};

/// The most shards that a configuration allows.
const SHARDS: u16 = 900;

struct Site {
    control: NodeControl,
    commands: mpsc::Receiver<(u16, Item)>,
    engine: Engine,
}

impl Site {
    fn new() -> Self {
        let cluster = Cluster::new(1);
        let config = Config { shards: SHARDS, ..cluster.config(1).clone() };
        let control = testing::control(&config, &Node::shared(&config));
        let commands = control.inbox.lock().unwrap().take().unwrap();
        Self { control, commands, engine: Engine::new(config.engine(0)) }
    }

    /// Runs all queued queries but the `lost` shard's. Returns the shards that were queried.
    fn run_queued(&mut self, lost: Option<u16>) -> Vec<u16> {
        let mut queried = Vec::new();
        while let Ok((shard, Item::Inspect(read))) = self.commands.try_recv() {
            queried.push(shard);
            if lost != Some(shard) {
                read.take().unwrap()(&self.engine);
            }
        }
        queried
    }
}

#[tokio::test]
async fn a_list_comes_from_every_shard() {
    let mut site = Site::new();
    let all: Vec<u16> = (0..SHARDS).collect();
    let in_doubt = site.control.in_doubt(None, 10);
    assert_eq!(site.run_queued(None), all);
    assert_eq!(in_doubt.await.unwrap(), Ok(Vec::new()));
    let channels = site.control.channels();
    assert_eq!(site.run_queued(None), all);
    assert_eq!(channels.await.unwrap().unwrap().len(), 1);
}

#[tokio::test]
async fn a_full_queue_rejects_a_list_and_never_shortens_it() {
    let mut site = Site::new();
    while site.control.inspect(0, |_| ()) {}
    site.commands.try_recv().unwrap();
    let events = site.control.given_up_events(None, None, 10);
    site.run_queued(None);
    assert_eq!(events.await.unwrap(), Err(ControlError::Busy));
}

#[tokio::test]
async fn a_list_fails_if_one_shard_does_not_respond() {
    let mut site = Site::new();
    let in_doubt = site.control.in_doubt(None, 10);
    site.run_queued(Some(7));
    assert!(in_doubt.await.is_err());
}
