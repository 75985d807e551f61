//! Which hosts and racks the majority of the namenodes can do without (ADR 40).
//!
//! A namenode is on the host of the datanodes that share its name or address, and in their rack
//! unless its settings name one.

use std::collections::BTreeMap;
use std::net::IpAddr;

use cairn_protocol::messages::background::BackgroundStatus;
use cairn_protocol::messages::margin::{OkToStopRequest, StopAssessment};
use futures::future::join_all;

use super::NamenodeService;
use crate::consensus::group::MemberStatus;
use crate::controllers::host_of;

/// A voting namenode and its failure domains.
struct Voter {
    member: MemberStatus,
    /// Its setting `host`.
    name: String,
    /// Its host, as the datanodes there call it.
    host: Option<String>,
    rack: Option<String>,
}

impl Voter {
    fn is_on(&self, host: &str) -> bool {
        let names = [host_of(&self.member.address), &self.name];
        let mut names = names.into_iter().chain(self.host.as_deref());
        names.any(|it| !it.is_empty() && it.eq_ignore_ascii_case(host.trim()))
    }

    /// The host that counts for the margin. Tests give one machine's processes several hosts.
    fn domain(&self) -> Option<&String> {
        let is_local = host_of(&self.member.address)
            .parse()
            .is_ok_and(|it: IpAddr| it.is_loopback());
        self.host
            .as_ref()
            .or(Some(&self.name).filter(|it| !it.is_empty() && !is_local))
    }

    fn is_in(&self, rack: &str) -> bool {
        let own = self.rack.as_deref();
        own.is_some_and(|it| it.trim_matches('/') == rack.trim().trim_matches('/'))
    }
}

/// How many of these domains may fail while at most `spare` voters go with them.
fn survivable<'a>(domains: impl Iterator<Item = &'a String>, mut spare: usize) -> u32 {
    let mut sizes = BTreeMap::<_, usize>::new();
    domains.for_each(|it| *sizes.entry(it).or_default() += 1);
    let mut sizes = Vec::from_iter(sizes.into_values());
    sizes.sort_unstable();
    let fatal = sizes.into_iter().rev().position(|size| {
        let is_fatal = size > spare;
        spare = spare.saturating_sub(size);
        is_fatal
    });
    fatal.map_or(u32::MAX, |count| count as u32)
}

impl NamenodeService {
    fn voters(&self) -> Vec<Voter> {
        let voters = self.group.members().into_iter().filter(|it| it.voter);
        Vec::from_iter(voters.map(|member| {
            let site = match member.id == self.group.id() {
                true => self.monitor.own_site(),
                false => self.monitor.report(member.id).unwrap_or_default(),
            };
            let (host, rack) = self.controllers.locate(&member.address, &site.host).unzip();
            Voter {
                rack: Some(site.rack).filter(|it| !it.is_empty()).or(rack),
                member,
                name: site.host,
                host,
            }
        }))
    }

    /// Lowers the margin to the losses that leave a majority of the namenodes.
    pub(super) fn limit_margin(&self, status: &mut BackgroundStatus) {
        let Some(least) = status.margin.as_mut().and_then(|it| it.least.as_mut()) else {
            return;
        };
        let (mut voters, reachable) = (self.voters(), self.group.reachable_members());
        let majority = voters.len() / 2 + 1;
        voters.retain(|Voter { member, .. }| {
            let is_unfit = self.monitor.report(member.id).is_some_and(|it| it.is_unfit);
            member.id == self.group.id() || (reachable.contains(&member.id) && !is_unfit)
        });
        let spare = voters.len().saturating_sub(majority);
        let hosts = survivable(voters.iter().filter_map(Voter::domain), spare);
        let racks = survivable(voters.iter().flat_map(|it| &it.rack), spare);
        (least.hosts, least.racks) = (least.hosts.min(hosts), least.racks.min(racks));
    }

    async fn check_voter(&self, member: &MemberStatus) -> Result<(), String> {
        self.group.check_sound(member).await?;
        match member.id == self.group.id()
            || self.group.exchanges_large_packets(&member.address).await
        {
            true => Ok(()),
            false => Err(format!(
                "large packets do not reach namenode {}",
                member.address
            )),
        }
    }

    /// Adds the namenodes that stop with the hosts and racks of the request, and their risk.
    pub(super) async fn assess_quorum(&self, request: &OkToStopRequest, it: &mut StopAssessment) {
        let voters = self.voters();
        let hosts = request.hosts.iter();
        let racks = request.racks.iter();
        // A machine with datanodes must be called by their name for it, or they would go unchecked.
        let hosts =
            hosts.filter(|name| voters.iter().any(|it| it.is_on(name) && it.host.is_none()));
        let racks = racks.filter(|name| voters.iter().any(|it| it.is_in(name)));
        it.with_namenodes = hosts.chain(racks).cloned().collect();
        it.has_checked_namenodes = voters
            .iter()
            .all(|it| !it.name.is_empty() || it.host.is_some());
        let (stopping, staying): (Vec<_>, Vec<_>) = voters.iter().partition(|voter| {
            request.hosts.iter().any(|it| voter.is_on(it))
                || request.racks.iter().any(|it| voter.is_in(it))
        });
        it.namenodes = Vec::from_iter(stopping.iter().map(|it| it.member.address.clone()));
        if stopping.is_empty() {
            return;
        }
        let checks = join_all(staying.iter().map(|it| self.check_voter(&it.member))).await;
        let faults = Vec::from_iter(checks.into_iter().filter_map(Result::err));
        let (left, count) = (staying.len() - faults.len(), voters.len());
        if left * 2 <= count {
            let faults = String::from_iter(faults.iter().map(|it| format!(" ({it})")));
            it.risks.push(format!(
                "the namenodes would lose their quorum: without {}, {left} of {count} would be left{faults}",
                it.namenodes.join(", ")
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_fullest_domains_fail_first() {
        let survivable = |domains: &str, spare| {
            let domains = Vec::from_iter(domains.chars().map(String::from));
            super::survivable(domains.iter(), spare)
        };
        assert_eq!(survivable("abc", 1), 1);
        assert_eq!(survivable("ab", 0), 0);
        assert_eq!(survivable("abb", 1), 0);
        assert_eq!(survivable("abbcd", 2), 1);
        assert_eq!(survivable("abcde", 2), 2);
        assert_eq!(survivable("a", 1), u32::MAX);
    }
}
