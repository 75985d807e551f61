//! Chooses the witnesses for a round of probes, and judges its result. No I/O.

use std::collections::{BTreeMap, BTreeSet};

/// Takes witnesses that are unlikely to share a fault: one per host, from each rack in turn.
/// Datanodes share a host only if there are not two others.
pub(super) fn choose_witnesses<'a, T, R: Ord + 'a, H: Ord + 'a>(
    suspect: &'a T,
    candidates: Vec<&'a T>,
    count: usize,
    rack_and_host: impl Fn(&'a T) -> (&'a R, &'a H),
) -> Vec<&'a T> {
    let (own_rack, own_host) = rack_and_host(suspect);
    let (mut hosts, mut racks) = (BTreeSet::from([own_host]), BTreeMap::<_, usize>::new());
    let (distinct, rest): (Vec<_>, Vec<_>) = candidates
        .into_iter()
        .partition(|it| hosts.insert(rack_and_host(it).1));
    let mut ranked = Vec::from_iter(distinct.into_iter().map(|it| {
        let rack = rack_and_host(it).0;
        let turn = racks.entry(rack).or_default();
        *turn += 1;
        ((*turn, rack == own_rack), it)
    }));
    ranked.sort_by_key(|it| it.0);
    let shared = if ranked.len() < 2 { rest } else { Vec::new() };
    ranked
        .into_iter()
        .map(|it| it.1)
        .chain(shared)
        .take(count)
        .collect()
}

/// What is wrong around a suspect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    /// The witnesses reach each other, but not the suspect.
    Inbound,
    /// The witnesses reach each other, but the suspect reaches none.
    Outbound,
    /// The leader reaches the witnesses, but not the suspect.
    NoInstructions,
    /// Probes fail, and no two witnesses prove that the fault is the suspect's.
    Unclear,
    /// The leader reaches none of them.
    NoReply,
}

impl Finding {
    pub fn is_conclusive(self) -> bool {
        matches!(self, Self::Inbound | Self::Outbound | Self::NoInstructions)
    }

    pub fn reason(self) -> &'static str {
        match self {
            Self::Inbound => "other datanodes cannot exchange 64 KiB with its data port",
            Self::Outbound => "it cannot exchange 64 KiB with the data ports of other datanodes",
            Self::NoInstructions | Self::NoReply => "the leader cannot reach its data port",
            Self::Unclear => "probes between it and other datanodes fail",
        }
    }
}

/// For each member, the suspect first: which members it has reached, or `None` if the leader has
/// not reached it.
#[derive(Debug)]
pub(super) struct Probes(pub Vec<Option<Vec<bool>>>);

impl Probes {
    fn reaches(&self, from: usize, to: usize) -> bool {
        self.0[from].as_ref().is_some_and(|row| row[to])
    }

    fn are_connected(&self, one: usize, other: usize) -> bool {
        self.reaches(one, other) && self.reaches(other, one)
    }

    pub fn clear_the_suspect(&self) -> bool {
        (0..self.0.len()).all(|other| self.are_connected(0, other))
    }

    pub fn finding(&self) -> Option<Finding> {
        let has_replied = self.0.first()?.is_some();
        let replied = Vec::from_iter((1..self.0.len()).filter(|&it| self.0[it].is_some()));
        if replied.is_empty() {
            return (!has_replied).then_some(Finding::NoReply);
        }
        let is_sound = |&one: &usize| {
            let mut others = replied.iter().filter(|&&other| other != one);
            others.any(|&other| self.are_connected(one, other))
        };
        let sound = Vec::from_iter(replied.iter().copied().filter(is_sound));
        let witnesses = if sound.is_empty() { &replied } else { &sound };
        let finding = if witnesses.iter().all(|&it| !self.reaches(it, 0)) {
            Finding::Inbound
        } else if !has_replied {
            Finding::NoInstructions
        } else if witnesses.iter().all(|&it| !self.reaches(0, it)) {
            Finding::Outbound
        } else {
            return None;
        };
        Some(match sound.is_empty() {
            true => Finding::Unclear,
            false => finding,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Finding::*;
    use super::*;

    /// A row has `+` for a member that was reached, and is empty without a reply.
    fn finding(rows: &[&str]) -> Option<Finding> {
        let row = |it: &&str| (!it.is_empty()).then(|| it.chars().map(|it| it == '+').collect());
        Probes(rows.iter().map(row).collect()).finding()
    }

    #[test]
    fn witnesses_are_spread_over_hosts_and_racks() {
        // The host `a1` is in the rack `a`.
        let chosen = |hosts: &str| {
            let all = Vec::from_iter(
                hosts
                    .split(' ')
                    .map(|it| (it[..1].to_owned(), it.to_owned())),
            );
            let chosen =
                choose_witnesses(&all[0], all[1..].iter().collect(), 4, |it| (&it.0, &it.1));
            Vec::from_iter(chosen.iter().map(|it| it.1.clone())).join(" ")
        };
        assert_eq!(chosen("a1 a1 a2 c1 c2 c3 b1"), "c1 b1 a2 c2");
        assert_eq!(chosen("a1 a2 a2 a2 a3"), "a2 a3");
        assert_eq!(chosen("a1 a1 a1 a2"), "a2 a1 a1");
    }

    #[test]
    fn sound_witnesses_convict_a_suspect() {
        assert_eq!(finding(&["", "-++", "-++"]), Some(Inbound));
        assert_eq!(finding(&["+--", "+++", "+++"]), Some(Outbound));
        assert_eq!(finding(&["", "+++", "+++"]), Some(NoInstructions));
        assert_eq!(finding(&["+++-", "-++-", "-++-", ""]), Some(Inbound));
    }

    #[test]
    fn a_sick_witness_convicts_nobody() {
        assert_eq!(finding(&["+++", "-+-", "+++"]), None);
        assert_eq!(
            finding(&["+++++", "-+---", "--+--", "+++++", "+++++"]),
            None
        );
        assert_eq!(finding(&["+-+", "-++", "+++"]), None);
        assert_eq!(finding(&["++", "-+"]), Some(Unclear));
        assert_eq!(finding(&["+--", "-+-", "--+"]), Some(Unclear));
    }

    #[test]
    fn a_leader_that_reaches_nobody_convicts_nobody() {
        assert_eq!(finding(&["", "", ""]), Some(NoReply));
        assert_eq!(finding(&["+++", "", ""]), None);
        assert!(!NoReply.is_conclusive() && !Unclear.is_conclusive());
    }
}
