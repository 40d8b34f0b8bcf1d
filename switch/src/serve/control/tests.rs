//! Questions to all shards, with the test in the place of network thread and worker.

use super::*;
use crate::serve::testing::{self, Cluster, Node};

/// The most that a configuration allows.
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

    /// Answers all queued questions but the `lost` shard's; returns the shards that were asked.
    fn work(&mut self, lost: Option<u16>) -> Vec<u16> {
        let mut asked = Vec::new();
        while let Ok((shard, Item::Inspect(look))) = self.commands.try_recv() {
            asked.push(shard);
            if lost != Some(shard) {
                look.take().unwrap()(&self.engine);
            }
        }
        asked
    }
}

#[tokio::test]
async fn a_list_comes_from_every_shard() {
    let mut site = Site::new();
    let all: Vec<u16> = (0..SHARDS).collect();
    let in_doubt = site.control.in_doubt(None, 10);
    assert_eq!(site.work(None), all);
    assert_eq!(in_doubt.await.unwrap(), Ok(Vec::new()));
    let channels = site.control.channels();
    assert_eq!(site.work(None), all);
    assert_eq!(channels.await.unwrap().unwrap().len(), 1);
}

#[tokio::test]
async fn a_full_queue_refuses_a_list_and_never_shortens_it() {
    let mut site = Site::new();
    while site.control.inspect(0, |_| ()) {}
    site.commands.try_recv().unwrap();
    let events = site.control.given_up_events(None, None, 10);
    site.work(None);
    assert_eq!(events.await.unwrap(), Err(ControlError::Busy));
}

#[tokio::test]
async fn a_shard_that_does_not_answer_leaves_no_list() {
    let mut site = Site::new();
    let in_doubt = site.control.in_doubt(None, 10);
    site.work(Some(7));
    assert!(in_doubt.await.is_err());
}
