//! Undelivered events in a backup.

use super::{restore, serve};
use crate::events::subscribe;
use crate::http::Caller;
use crate::{run, shop};
use protocol::message::{Event, EventContext};
use tests::{Deployment, done};

#[test]
fn a_restored_event_keeps_its_tags() {
    let (deployment, _channel, site) = Deployment::serving(1);
    shop::pay(&Caller::new(&deployment), "tagged");
    done(&deployment.run("backup backups"));
    site.kill();
    done(&restore(&deployment, ""));
    let _site = deployment.ready(serve(&deployment, "new/site.toml"));
    let (_, body) = run(async { subscribe(&deployment).await.read().await.unwrap() });
    let context = EventContext::of(Event::decode_with_parts(&body).unwrap().1);
    let tags = Vec::from_iter(context.tags.expect("tags").texts());
    assert_eq!(tags, [("店".into(), "<b>\r\nA&B=1%".into())]);
    assert_eq!(context.refunded, Some(0));
}
