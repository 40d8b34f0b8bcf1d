//! The driver's logic for several sites: routing, hedging and duplicate responses.
//!
//! A slow request is hedged by sending a copy to another site. `sites` holds the state.

use super::link::SiteLink;
use super::response::SiteResponse;
use super::sites::{FirstResponse, LINK_QUIET_NS, LINK_RESET_NS, Sites};
use super::slots::{Attempt, NO_LINK, Slot};
use super::state::State;
use protocol::code::Code;
use protocol::message::Leaders;
use std::cmp::Reverse;

/// The maximum number of copies sent in one sweep. The rest follow in the next.
const COPIES_PER_SWEEP: usize = 4_096;

impl State {
    /// Chooses the link and stream for a request of `shard`. Prefers the leader, then a responsive
    /// site other than `avoid`, then any site.
    pub(super) fn route_among(
        &self,
        sites: &Sites,
        shard: u16,
        avoid: u8,
    ) -> Option<(usize, usize)> {
        let (leader, lost) = (sites.leader(shard), sites.avoid(shard));
        let (mut healthy, mut any) = (None, None);
        for offset in 0..self.links().len() {
            let Some(route) = self.route_at(offset) else { continue };
            let link = &self.links[route.0];
            let avoided = link.quiet.get() || link.site == avoid;
            if !avoided && (link.site == leader || leader == 0 && link.site != lost) {
                return Some(route);
            }
            if !avoided {
                healthy = healthy.or(Some(route));
            }
            any = any.or(Some(route));
        }
        healthy.or(any)
    }

    /// Handles a LEADER frame. Requests open at a shard's old leader, and those that wait for a
    /// resend, go to the new leader at once. Requests open at a third site stay: it forwards them.
    pub(super) fn on_leaders(&mut self, leaders: &Leaders<'_>) {
        let now_ns = self.now_ns();
        let Some(sites) = &mut self.sites else { return };
        let mut before = vec![None; usize::from(self.shards)];
        for leader in leaders.iter() {
            if let Some(site) = sites.on_leader(leader, now_ns) {
                self.measure.leader_changes += u64::from(site != 0 && site != leader.site);
                before[usize::from(leader.shard)] = Some(site);
            }
        }
        if before.iter().all(Option::is_none) {
            return;
        }
        let mut open = Vec::new();
        for (index, slot) in self.slots.iter() {
            let routing = *sites.routing(index);
            let Some(before) = before[usize::from(routing.shard)] else { continue };
            let site = self.links.get(usize::from(slot.link)).map_or(0, |link| link.site);
            let alone = routing.other == NO_LINK;
            if slot.link == NO_LINK {
                self.resend.push(Reverse((now_ns, index, slot.n)));
            } else if alone && site == before && site != sites.leader(routing.shard) {
                open.push((index, *slot));
            }
        }
        open.truncate(COPIES_PER_SWEEP);
        for (index, slot) in open {
            self.copy_to_leader(index, &slot, now_ns);
        }
        self.defer_failure(|state| state.pump());
    }

    fn copy_to_leader(&mut self, index: u32, slot: &Slot, now_ns: u64) {
        let Some(sites) = &mut self.sites else { return };
        let shard = sites.routing(index).shard;
        let leader = sites.leader(shard);
        let route = self.sites.as_ref().and_then(|sites| self.route_among(sites, shard, 0));
        if let Some(route) = route.filter(|route| self.links[route.0].site == leader) {
            self.resend_at(route, index, slot, now_ns);
        }
    }

    /// Records that a copy of a request goes to link `to`. Returns false if it has one already.
    pub(super) fn move_copy(&mut self, to: usize, index: u32, slot: &Slot, now_ns: u64) -> bool {
        let Some(sites) = &mut self.sites else { return true };
        let routing = sites.routing(index);
        if usize::from(slot.link) == to || usize::from(routing.other) == to {
            return false;
        }
        (routing.last_ns, routing.fell_back) = (now_ns, false);
        if slot.link != NO_LINK {
            let forgotten = std::mem::replace(&mut routing.other, slot.link);
            self.release(forgotten);
        }
        true
    }

    /// Decrements a link's count of requests in flight.
    fn release(&self, link: u16) {
        if let Some(link) = self.links.get(usize::from(link)) {
            link.in_flight.set(link.in_flight.get().saturating_sub(1));
        }
    }

    /// Makes a request's older copy the current one. Returns whether there was such a copy.
    pub(super) fn fall_back_to_copy(&mut self, index: u32, slot: &Slot) -> bool {
        let Some(sites) = &mut self.sites else { return false };
        let other = std::mem::replace(&mut sites.routing(index).other, NO_LINK);
        sites.routing(index).fell_back = true;
        if let Some(slot) = self.slots.get_mut(index, slot.n) {
            slot.link = other;
        }
        other != NO_LINK
    }

    /// Gives up a request's other copy.
    pub(super) fn forget_copy(&mut self, index: u32) {
        let Some(sites) = &mut self.sites else { return };
        let other = std::mem::replace(&mut sites.routing(index).other, NO_LINK);
        self.release(other);
    }

    /// Forgets the extra copies that a lost link carried.
    pub(super) fn forget_link(&mut self, link_id: usize) {
        let Some(sites) = &mut self.sites else { return };
        for (index, _) in self.slots.iter() {
            let routing = sites.routing(index);
            if usize::from(routing.other) == link_id {
                routing.other = NO_LINK;
            }
        }
        sites.link_reset(link_id);
        self.links[link_id].quiet.set(false);
        let site = self.links[link_id].site;
        if !self.links.iter().any(|link| link.site == site && link.is_up()) {
            sites.site_lost(site);
        }
    }

    /// Updates the routing state from a response. Returns true if the request will be retried.
    pub(super) fn update_routing(
        &mut self,
        link: &SiteLink,
        index: u32,
        slot: &Slot,
        response: &SiteResponse,
        flags: u8,
        now_ns: u64,
    ) -> bool {
        let deadline_ns = self.deadline(slot);
        let Some(sites) = &mut self.sites else { return false };
        let routing = *sites.routing(index);
        let link_id = link.index as u16;
        let remaining = if slot.link == link_id { routing.other } else { slot.link };
        sites.routing(index).other = NO_LINK;
        if slot.link == link_id || routing.other == link_id {
            link.in_flight.set(link.in_flight.get().saturating_sub(1));
        } else if let Some(link) = self.links.get(usize::from(routing.other)) {
            // Three copies were sent. Two are still out, and the driver waits for only one.
            link.in_flight.set(link.in_flight.get().saturating_sub(1));
        }
        if is_site_error(response.code) && now_ns < deadline_ns {
            if response.code != Code::TooManyInFlight {
                sites.rejected(
                    routing.shard,
                    link.site,
                    response.leader_hint,
                    routing.last_ns,
                    now_ns,
                );
            }
            let pause_ns = sites.backoff(index);
            self.measure.retried(response.code);
            if remaining == NO_LINK {
                self.send_later(index, slot, now_ns + pause_ns);
            } else if let Some(slot) = self.slots.get_mut(index, slot.n) {
                // The other copy may still get a response. If not, a third is sent.
                sites.routing(index).fell_back |= slot.link != remaining;
                slot.link = remaining;
            }
            return true;
        }
        sites.served(routing.shard, link.site, response.leader_hint, routing.last_ns, now_ns);
        if remaining != NO_LINK {
            let first = FirstResponse {
                link: remaining,
                code: response.code,
                state: response.state,
                flags,
            };
            if !sites.expect_duplicate(slot.n, first) {
                self.release(remaining);
            }
        }
        false
    }

    /// Handles the response to a request's second copy. Returns false for any other response.
    pub(super) fn on_duplicate(
        &mut self,
        link: &SiteLink,
        n: u64,
        response: &SiteResponse,
        now_ns: u64,
    ) -> bool {
        let Some(sites) = &mut self.sites else { return false };
        let Some(first) = sites.take_first(n, link.index) else { return false };
        link.in_flight.set(link.in_flight.get().saturating_sub(1));
        self.measure.second_responses += 1;
        if (response.code, response.state) != (first.code, first.state)
            && !is_site_error(response.code)
        {
            // This is an acknowledgement too. The audit decides whether the two are compatible.
            self.measure.differing_responses += 1;
            self.record(n, response, now_ns, first.flags);
        }
        true
    }

    /// Finds silent links and shards, and sends copies of their requests to other sites.
    pub(super) fn watch_sites(&mut self, now_ns: u64) {
        let Some(sites) = &mut self.sites else { return };
        if !sites.begin_sweep(now_ns) {
            return;
        }
        let mut suspects = Vec::new();
        for (link_id, link) in self.links.iter().enumerate().filter(|(_, link)| link.is_up()) {
            let quiet_ns = sites.quiet_ns(link_id, link.packets(), now_ns);
            let quiet = quiet_ns >= LINK_QUIET_NS;
            if quiet && !link.quiet.replace(quiet) {
                suspects.push(link_id);
                self.measure.silences += 1;
            }
            link.quiet.set(quiet);
            if quiet_ns >= LINK_RESET_NS {
                link.reset();
            }
        }
        for link_id in &suspects {
            let site = self.links[*link_id].site;
            if self.links.iter().all(|link| link.site != site || link.quiet.get() || !link.is_up())
            {
                sites.site_lost(site);
            }
        }
        let mut copies = self.waiting_on(&suspects);
        self.collect_slow(now_ns, &mut copies);
        // A slow provider keeps many followed payments open, and copying them all at each short
        // silence would overload the sites. A lost link or a new leader still moves them.
        copies.retain(|(_, slot)| slot.attempt != Attempt::Follow);
        copies.sort_unstable_by_key(|(index, _)| *index);
        copies.dedup_by_key(|(index, _)| *index);
        copies.truncate(COPIES_PER_SWEEP);
        for (index, slot) in copies {
            self.copy_elsewhere(index, &slot, now_ns);
        }
    }

    /// Returns the requests whose only copy is on one of these links.
    fn waiting_on(&mut self, links: &[usize]) -> Vec<(u32, Slot)> {
        if links.is_empty() {
            return Vec::new();
        }
        let found = self.slots_where(|slot| links.contains(&usize::from(slot.link)));
        let Some(sites) = &mut self.sites else { return found };
        found.into_iter().filter(|(index, _)| sites.routing(*index).other == NO_LINK).collect()
    }

    /// Adds the requests that are overdue, or stranded at a failed site or former leader.
    fn collect_slow(&mut self, now_ns: u64, copies: &mut Vec<(u32, Slot)>) {
        let Some(sites) = &mut self.sites else { return };
        let mut oldest = vec![u64::MAX; usize::from(self.shards)];
        for (index, _) in self.slots.iter().filter(|(_, slot)| slot.link != NO_LINK) {
            let routing = sites.routing(index);
            let oldest = &mut oldest[usize::from(routing.shard)];
            *oldest = routing.last_ns.min(*oldest);
        }
        let silent = sites.silent_shards(&oldest, now_ns);
        for (index, slot) in self.slots.iter().filter(|(_, slot)| slot.link != NO_LINK) {
            let silent = silent[usize::from(sites.routing(index).shard)];
            let link = &self.links[usize::from(slot.link)];
            if sites.is_stranded(index, link.site, link.quiet.get(), now_ns)
                || sites.copy_due(index, silent, now_ns)
            {
                copies.push((index, *slot));
            }
        }
    }

    fn copy_elsewhere(&mut self, index: u32, slot: &Slot, now_ns: u64) {
        let site = self.links.get(usize::from(slot.link)).map_or(0, |link| link.site);
        let Some(sites) = &mut self.sites else { return };
        let shard = sites.routing(index).shard;
        // The try counts even if no link has capacity, so the backoff grows.
        sites.backoff(index);
        let route = self.sites.as_ref().and_then(|sites| self.route_among(sites, shard, site));
        if let Some(route) = route {
            self.resend_at(route, index, slot, now_ns);
        }
    }
}

/// Whether a result code is only about the site, so the request is retried elsewhere or later.
fn is_site_error(code: Code) -> bool {
    matches!(code, Code::NotLeader | Code::NoLeader | Code::Draining | Code::TooManyInFlight)
}
