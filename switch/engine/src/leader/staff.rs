//! Operator commands: the leader validates them, proposes their records, and responds on commit.
//! The caller has already authenticated the operator. A *ticket* identifies a waiting command.

pub(crate) mod action;
mod decision;
pub(crate) mod merchants;
pub(crate) mod merge;
pub(crate) mod refund;
mod settings;

use super::resolve::{Recovery, Subject};
use crate::input::{AccountOf, AdminCommand, AdminInput, Now, Ruling};
use crate::merchant::{CURRENCIES_MAX, Limits};
use crate::record::{
    AccountPut, ChannelDrain, ChannelMaintenance, ChannelNamed, Decision, LimitsEdit, MerchantPut,
    Record, SITES_END, SiteDrain, SiteMember, Suspend,
};
use crate::{AdminError, Engine, Outputs, RejectKind, Rejection, RestoreRecord, RestoreStep};
use action::PendingAction;
use refund::PendingRefund;

impl Engine {
    pub(crate) fn admin(&mut self, admin: AdminInput, now: Now, out: &mut Outputs) {
        let ticket = admin.ticket;
        if self.term.is_none() {
            out.admin.push((ticket, Err(AdminError::NotLeader)));
        } else if let Some(response) = self.try_admin(admin, now, out).transpose() {
            out.admin.push((ticket, response.map_err(AdminError::Rejected)));
        }
    }

    /// Runs a command. `Ok(None)` defers the response until its record commits.
    fn try_admin(
        &mut self,
        admin: AdminInput,
        now: Now,
        out: &mut Outputs,
    ) -> Result<Option<String>, Rejection> {
        let operator = admin.operator;
        let record = match admin.command {
            AdminCommand::PutMerchant { merchant, existing } => {
                let put = MerchantPut { operator, merchant };
                return self.put_entry(put, &existing, admin.ticket, now, out);
            }
            AdminCommand::EditSettings(edit) => {
                self.edit_settings(*edit, operator, admin.ticket, now, out)?;
                return Ok(None);
            }
            AdminCommand::SuspendMerchant { mch_id, note, suspended } => {
                let update = Suspend { operator, mch_id, note, suspended };
                return self.suspend(update, admin.ticket, now, out);
            }
            AdminCommand::FreezeMerchant { mch_id, note, read_index: read } => {
                self.check_freeze(read)?;
                let update = Suspend { operator, mch_id, note, suspended: true };
                return self.suspend(update, admin.ticket, now, out);
            }
            AdminCommand::PutAccount { owner: whose, kind, account } => {
                let mch_id = match whose {
                    AccountOf::Merchant(mch_id) => Some(mch_id),
                    AccountOf::Others(_) => None,
                };
                let put = AccountPut { operator, mch_id, kind, account };
                self.check_account(&put)?;
                Record::AccountPut(put)
            }
            AdminCommand::ChangeLimits { mch_id, change, until_ms } => {
                let edit = LimitsEdit { operator, mch_id, change, until_ms };
                return self.change_limits(edit, admin.ticket, now, out).map(|()| None);
            }
            AdminCommand::SetDrained { site, drained, others } => {
                if !(1..SITES_END).contains(&site) {
                    return Err(RejectKind::NoSite.into());
                }
                if (self.state.drained_sites >> site & 1 == 1) == drained {
                    let is = if drained { "is drained already" } else { "is not drained" };
                    return Ok(Some(format!("site {site} {is}")));
                }
                if drained && others & !self.state.drained_sites & !self.leader.draining == 0 {
                    return Err(RejectKind::LastSite.because(format!(
                        "site {site} is the last one that may lead: no shard would have a leader. \
                         First undrain another site, switch back, or add one"
                    )));
                }
                self.leader.draining |= u64::from(drained) << site;
                Record::SiteDrain(SiteDrain { operator, site, drained })
            }
            AdminCommand::SetMember { site, member } => {
                if !(1..SITES_END).contains(&site) {
                    return Err(RejectKind::NoSite.into());
                }
                Record::SiteMember(SiteMember { operator, site, member })
            }
            AdminCommand::ResendEvents(which) => {
                return self.resend_events(which, operator, admin.ticket, now, out);
            }
            AdminCommand::QueryChannel { channel } => {
                let count = self.query_all_cases(channel, Recovery::Declared, now);
                self.run_due(now, out);
                return Ok(Some(count.to_string()));
            }
            AdminCommand::RenameChannel { channel, name } => {
                let name = self.rename_channel(channel, name)?;
                Record::ChannelNamed(ChannelNamed { operator, name })
            }
            AdminCommand::DrainChannel { channel, drained } => {
                let update = ChannelDrain { operator, channel, drained };
                self.check_channel_drain(&update)?;
                self.end_restore_drain(&update, now, out)?;
                Record::ChannelDrain(update)
            }
            AdminCommand::PlanMaintenance { channel, scheduled, periods } => {
                let change = ChannelMaintenance { operator, channel, scheduled, periods };
                self.check_maintenance(&change, now.wall_us / 1000)?;
                Record::ChannelMaintenance(change)
            }
            AdminCommand::ResumeRestore => match self.resume_restore(operator, now, out) {
                Some(last) => last,
                None => return Ok(Some("payments are not paused: nothing to resume".into())),
            },
            AdminCommand::Claim { mch_id, out_trade_no } => {
                return self.claim(mch_id, out_trade_no, now, out).map(|()| Some(String::new()));
            }
            AdminCommand::DismissCharge { channel, id } => {
                self.state.restore.since_ms().ok_or(RejectKind::NotRestored)?;
                let step = RestoreStep::Dismissed(id);
                Record::Restore(RestoreRecord { operator, channel, step })
            }
            AdminCommand::ImportLost {
                channel,
                entries,
                order_ids: names,
                periods,
                accounts,
                is_complete,
            } => {
                let periods = self.own_periods(channel, periods)?;
                let coverage = is_complete.then(|| self.coverage(channel, &periods, &accounts));
                let (mut steps, covered_ms) = coverage.unwrap_or_default();
                let names = names.into_iter().filter_map(|it| self.order_id_step(channel, it));
                steps.splice(..0, self.entry_steps(channel, entries)?.into_iter().chain(names));
                for step in steps {
                    let record = Record::Restore(RestoreRecord { operator, channel, step });
                    self.propose(now, &record, out);
                }
                let step = if is_complete {
                    RestoreStep::Imported { covered_ms }
                } else {
                    RestoreStep::Importing
                };
                Record::Restore(RestoreRecord { operator, channel, step })
            }
            AdminCommand::FinishRestore { channel } => {
                self.finish_window(operator, channel, now, out)?;
                Record::Restore(RestoreRecord { operator, channel, step: RestoreStep::Finish })
            }
            AdminCommand::ExternalRefund(request) => {
                return self.external_refund(&request, operator, admin.ticket, now, out);
            }
            AdminCommand::CreateLink(link) => {
                self.create_staff_link(&link, operator, admin.ticket, now, out)?;
                return Ok(None);
            }
            AdminCommand::Refund(refund) => {
                let ticket = admin.ticket;
                self.staff_refund(
                    PendingRefund { refund, operator, ticket, has_proposed: false },
                    now,
                    out,
                );
                return Ok(None);
            }
            AdminCommand::Act(request) => {
                let (request, ticket) = (*request, admin.ticket);
                self.staff_action(
                    PendingAction { request, operator, ticket, accepted: None },
                    now,
                    out,
                );
                return Ok(None);
            }
            AdminCommand::PreviewDecision {
                mch_id,
                out_trade_no,
                out_refund_no,
                ruling: choice,
            } => {
                let subject =
                    self.find_undecided(&mch_id, &out_trade_no, out_refund_no.as_ref())?;
                let money = self.check_decision(subject, choice, out)?;
                return Ok(Some(self.preview_decision(subject, choice, Some(money))));
            }
            AdminCommand::Decide {
                mch_id,
                out_trade_no,
                out_refund_no,
                ruling: choice,
                second,
                notes,
            } => {
                let subject =
                    self.find_undecided(&mch_id, &out_trade_no, out_refund_no.as_ref())?;
                // The decision that no money moved needs two operators too: it frees a refund's
                // amount, or reports FAILED to a merchant who then pays under another order ID.
                if second.is_empty() || second == operator {
                    return Err(RejectKind::SecondOperator.into());
                }
                let money = self.check_decision(subject, choice, out)?;
                let (sequence, ordinal) = self.mark_decided(subject);
                let refund = matches!(subject, Subject::FollowUp(_));
                let success = choice != Ruling::NotMoved;
                let [note, second_note] = *notes;
                Record::Decision(Box::new(Decision {
                    sequence,
                    ordinal,
                    is_refund: refund,
                    success,
                    operator,
                    second,
                    note,
                    money: Some(money),
                    second_note,
                }))
            }
        };
        self.leader.tickets.push_back(admin.ticket);
        self.propose(now, &record, out);
        Ok(None)
    }

    /// Responds to the oldest waiting command with what the applied record has changed.
    pub(crate) fn complete_ticket(
        &mut self,
        leads: bool,
        out: &mut Outputs,
        changed: impl FnOnce() -> String,
    ) {
        self.complete_ticket_with(leads, out, || Ok(changed()));
    }

    /// As [`Self::complete_ticket`], for a record that may have changed nothing.
    pub(crate) fn complete_ticket_with(
        &mut self,
        leads: bool,
        out: &mut Outputs,
        response: impl FnOnce() -> Result<String, Rejection>,
    ) {
        if leads && let Some(ticket) = self.leader.tickets.pop_front() {
            out.admin.push((ticket, response().map_err(AdminError::Rejected)));
        }
    }
}

pub(crate) fn check_limits(limits: &Limits) -> Result<(), Rejection> {
    let own = limits.overrides.iter().flat_map(|(_, own)| {
        [own.daily_cap, own.single_max, own.second_signature_from].into_iter().flatten()
    });
    let general = [limits.daily_cap, limits.single_max, limits.second_signature_from];
    if general.into_iter().chain(own).any(|amount| amount < 0) {
        return Err(RejectKind::Invalid.because("amount limits must not be negative"));
    }
    if limits.overrides.len() > CURRENCIES_MAX
        || !limits.overrides.is_sorted_by(|(a, _), (b, _)| a < b)
    {
        return Err(RejectKind::Invalid
            .because(format!("at most {CURRENCIES_MAX} currencies, each once and in order")));
    }
    Ok(())
}
