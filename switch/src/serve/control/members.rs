//! Steps that change a shard's members or their votes, taken at the shard's leader.

use std::cell::Cell;

use protocol::id::ShortText;
use tokio::sync::oneshot;

use super::{NodeControl, rejected, sites};
use crate::admin::api::MemberProgress;
use crate::admin::control::{ControlError, PendingReply};
use crate::clock;
use crate::engine::RejectKind;
use crate::queues::exchange::Item;
use crate::replica::{ChangeError, ChangeOrigin, Replica, Stage};

/// Whether the change is complete, and its state as text.
type Progress = Result<(bool, String), ControlError>;

impl NodeControl {
    pub(super) fn member_step(
        &self,
        operator: ShortText,
        shard: u16,
        site: u16,
        member: bool,
    ) -> PendingReply<MemberProgress> {
        if site == 0 || site > u16::from(self.cluster_view().sites()) {
            let text = format!(
                "site {} has no entry for site {site}: append it to [[sites]] there and send \
                 SIGHUP",
                self.site
            );
            return rejected(RejectKind::NoSite.because(text).into());
        }
        let table = self.cluster_view().reach();
        let done = if member { "the site is a member" } else { "the site is not a member" };
        self.step(operator, shard, move |replica, by| {
            match sites::missing_links(&table, &replica.members(), site as u8).filter(|_| member) {
                Some(text) => Ok((false, text)),
                None => progress(replica.seek_member(site.into(), member, by), done),
            }
        })
    }

    pub(super) fn switch_step(
        &self,
        operator: ShortText,
        shard: u16,
        voters: u64,
    ) -> PendingReply<MemberProgress> {
        self.step(operator, shard, move |replica, by| {
            progress(replica.seek_voters(voters, by), "the votes have moved")
        })
    }

    fn step(
        &self,
        operator: ShortText,
        shard: u16,
        step: impl FnOnce(&mut Replica, ChangeOrigin) -> Progress + Send + 'static,
    ) -> PendingReply<MemberProgress> {
        if shard >= self.shards {
            return rejected(ControlError::NotFound);
        }
        if let Some(error) = self.not_leader(shard) {
            return rejected(error);
        }
        let by = ChangeOrigin { operator, at_us: clock::now().wall_us, forced: false };
        let (sender, receiver) = oneshot::channel();
        let job = move |replica: &mut Replica| {
            let progress = step(replica, by);
            drop(sender.send(progress.map(|(done, text)| MemberProgress { shard, done, text })));
        };
        let item = Item::WithReplica(Cell::new(Some(Box::new(job))));
        if self.commands.try_send((shard, item)).is_err() {
            return rejected(ControlError::Busy);
        }
        receiver
    }
}

fn progress(stage: Result<Stage, ChangeError>, done: &str) -> Progress {
    let text = match stage {
        Ok(Stage::Done) => return Ok((true, done.into())),
        Ok(Stage::Changing) => "the change is in progress",
        Ok(Stage::CannotRead) => {
            "the site has not reported support for the shard's format level: run a newer version \
             there"
        }
        Ok(Stage::Behind(blocks)) => {
            return Ok((false, format!("catching up, {blocks} blocks behind")));
        }
        Ok(Stage::DiskHung(site)) => return Ok((false, format!("the disk of site {site} hangs"))),
        Ok(Stage::TransfersLeadership) => "transferring leadership first",
        Ok(Stage::NoSuccessor) => {
            "no named site is ready to lead: look for their alarms in `payswitch admin status`"
        }
        Err(ChangeError::NotLeader) => return Err(ControlError::NoLeader),
        Err(ChangeError::Busy) => return Err(ControlError::Busy),
        Err(error) => return Err(ControlError::Failed(error.to_string())),
    };
    Ok((false, text.into()))
}
