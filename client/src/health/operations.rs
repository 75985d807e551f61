//! Judges the state of the cluster as a whole: recovery, pauses, clients, certificates and time.

use cairn_protocol::level;
use cairn_protocol::messages::admin::StatusReply;
use cairn_protocol::messages::background::BackgroundStatus;
use cairn_protocol::messages::clients::StalledClient;
use cairn_protocol::messages::common::CertificateExpiry;

use super::wording::{counted, list};
use super::{Code, Finding};

const DAY_MS: u64 = 24 * 3600 * 1000;

pub(super) fn findings(status: &StatusReply, background: &BackgroundStatus) -> Vec<Finding> {
    let mut found = vec![
        out_of_date(status).or_else(|| in_recovery(status)),
        certificates(status),
        time_is_ahead(status),
        is_open(status),
    ];

    let text = "Deletion, repair and balancing are paused.";
    let advice = "Run dfs admin resume.";
    found.push(Finding::new(
        Code::Paused,
        status.paused.into(),
        text,
        advice,
    ));

    let clients = &background.stalled_clients;
    let text = list(clients.iter().map(stall), ". ") + ".";
    let advice = "Run dfs client ls. Repair the client's machine, or run dfs client evict.";
    found.push(Finding::new(
        Code::ClientStalled,
        clients.len() as u64,
        &text,
        advice,
    ));

    let count = background.snapshots_refused;
    let snapshots = counted(count, "scheduled snapshot", "scheduled snapshots");
    let cause = &background.snapshot_refusal;
    let text = format!("The leader cannot take {snapshots} ({cause}).");
    let advice = "Remove that cause, or change the schedule.";
    found.push(Finding::new(Code::SnapshotRefused, count, &text, advice));

    let count = background.shortened_count;
    let files = counted(count, "file", "files");
    let text = format!("In the last week a power loss shortened {files} with unsynced appends.");
    let advice = "Run dfs fsck to list them.";
    found.push(Finding::new(Code::FilesShortened, count, &text, advice));
    found.into_iter().flatten().collect()
}

fn out_of_date(status: &StatusReply) -> Option<Finding> {
    let ahead = Vec::from_iter(status.datanodes.iter().filter(|it| it.is_ahead));
    let text = format!(
        "METADATA OUT OF DATE: datanode {} has seen changes that the namenodes lack, as after a restore from an older copy. \
         Nothing is deleted, and no data can be written.",
        ahead.first()?.address.address
    );
    let advice =
        "Stop the namenodes, and put their newest directories back or use dfs namenode recover.";
    Finding::new(Code::MetadataOutOfDate, ahead.len() as u64, &text, advice)
}

fn in_recovery(status: &StatusReply) -> Option<Finding> {
    let advice = match status.recovery?.is_matching {
        true => "Wait while replicas are being matched.",
        false => {
            "Start every datanode with --adopt, run dfs fsck, and then dfs admin end-recovery."
        }
    };
    let text = "IN RECOVERY: the cluster is read-only and deletes nothing.";
    Finding::new(Code::InRecovery, 1, text, advice)
}

fn stall(client: &StalledClient) -> String {
    let StalledClient {
        id, name, cause, ..
    } = client;
    let state = match client.is_blocking {
        true => "blocks other clients",
        false => "cannot commit its changes",
    };
    match cause.as_str() {
        "" => format!("Client {id} ({name}) {state}"),
        cause => format!("Client {id} ({name}) {state}: {cause}"),
    }
}

fn certificates(status: &StatusReply) -> Option<Finding> {
    let namenodes = status.namenodes.iter();
    let namenodes = namenodes.map(|it| (it.certificates, &it.address));
    let live = status.datanodes.iter().filter(|datanode| datanode.alive);
    let nodes = namenodes.chain(live.map(|it| (it.certificates, &it.address.address)));
    let known = nodes.filter_map(|(expiry, address)| Some((expiry?, address)));
    let (expiry, address) = known.min_by_key(|(expiry, _)| expiry.earliest_ms())?;
    let which = match expiry.node_ms <= expiry.authority_ms {
        true => format!("The certificate of {address}"),
        false => format!("The CA certificate on {address}"),
    };
    let (code, text) = match expiry.earliest_ms().saturating_sub(status.time_ms) {
        0 => (Code::CertificateExpired, format!("{which} has expired.")),
        left_ms @ ..CertificateExpiry::WARNING_MS => {
            let days = counted(left_ms.div_ceil(DAY_MS), "day", "days");
            let text = format!("{which} expires within {days}.");
            (Code::CertificateExpiring, text)
        }
        _ => return None,
    };
    Finding::new(
        code,
        1,
        &text,
        "Renew the certificate, or check the agent of that machine.",
    )
}

fn is_open(status: &StatusReply) -> Option<Finding> {
    let open = status.open.as_ref()?;
    let text = "The cluster is open: anyone who reaches it can act as the superuser.";
    let peers = list(open.plain_peers.iter().cloned(), ", ");
    let advice = match (open.is_being_secured, open.plain_peer_count) {
        (false, _) if level::reported(status.level) < level::V0_6 => {
            "Finish the upgrade, and then run sudo dfs admin secure on a namenode's machine."
                .to_owned()
        }
        (false, _) => {
            "Run sudo dfs admin secure on one namenode's machine, and then sudo dfs join on the others."
                .to_owned()
        }
        (true, 0) => {
            "No peer has lately connected without TLS, so run sudo dfs admin secure --finish."
                .to_owned()
        }
        (true, count) => format!(
            "Run sudo dfs join on the machines of the {} without TLS, and then take over their \
             mounts or restart their programs: {peers}.",
            counted(count, "peer", "peers")
        ),
    };
    Finding::new(Code::ClusterOpen, 1, text, &advice)
}

/// Explains why new files have dates in the future.
fn time_is_ahead(status: &StatusReply) -> Option<Finding> {
    let ahead = match status.time_ahead_ms / 60_000 {
        minutes @ 0..120 => counted(minutes, "minute", "minutes"),
        minutes @ 120..2_880 => format!("{} hours", minutes / 60),
        minutes => format!("{} days", minutes / 1_440),
    };
    let text = format!("The cluster's time is {ahead} ahead of the leader's clock.");
    let advice = "Check the clocks of all namenodes. Until the leader's catches up, new files get future dates, \
                  and tokens and deleted data last twice as long.";
    Finding::new(Code::TimeAhead, status.time_ahead_ms.min(1), &text, advice)
}
