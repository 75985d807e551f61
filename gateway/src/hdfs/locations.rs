//! The gateways that clients are sent to as the locations of a block.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use cairn_client::is_almost_full;
use cairn_protocol::messages::admin::{DatanodeAdminState, DatanodeStatus, StatusReply};
use cairn_protocol::messages::common::DatanodeAddress;
use futures::future::join_all;

use super::messages::common::{DatanodeId, DatanodeInfo};
use crate::hadoop::{Result, User};
use crate::request::Shared;

/// Rounds of tests for one call.
const TESTS_MAX: usize = 2;

/// The HDFS data ports of the cluster, as seen for one call.
pub(super) struct Gateways {
    shared: Arc<Shared>,
    pub(super) status: Arc<StatusReply>,
    /// This process's own data port, which is known even while a new leader knows no other.
    own: String,
    client: IpAddr,
    /// Spreads writers over the datanodes.
    turn: usize,
}

impl Gateways {
    pub(super) async fn new(user: &User, client: IpAddr) -> Result<Self> {
        let shared = &user.shared;
        let status = shared.datanodes().known(&user.gateway_fs).await;
        Ok(Self {
            shared: Arc::clone(shared),
            status: status.map_err(|error| user.fail(error))?,
            own: shared.settings().hdfs_data_advertise.clone(),
            client,
            turn: shared.datanodes().next_turn(),
        })
    }

    /// Tests the ports that `first_choices` names, so that dead ones move to the end of the lists.
    pub(super) async fn test(&self, first_choices: impl Fn() -> Vec<DatanodeInfo>) {
        let ports = &self.shared.datanodes().hdfs_ports;
        for _ in 0..TESTS_MAX {
            let addresses = BTreeSet::from_iter(first_choices().into_iter().map(|it| it.id.uuid));
            if !join_all(addresses.iter().map(|it| ports.test(it)))
                .await
                .contains(&false)
            {
                return;
            }
        }
    }

    /// The kernel of a frozen datanode still accepts connections, but its heartbeats are late.
    fn is_down(&self, datanode: &DatanodeStatus) -> bool {
        datanode.late
            || self
                .shared
                .datanodes()
                .hdfs_ports
                .is_down(&datanode.hdfs_data_address)
    }

    fn live_datanodes(&self) -> impl Iterator<Item = &DatanodeStatus> {
        self.status
            .datanodes
            .iter()
            .filter(|datanode| is_serving(datanode))
    }

    fn is_remote(&self, location: &DatanodeInfo) -> bool {
        location.id.ip_address.trim_matches(['[', ']']).parse() != Ok(self.client)
    }

    /// The gateways of the datanodes that hold a block, nearest first. Any will do if there are none.
    pub(super) fn for_reading(
        &self,
        holders: &[DatanodeAddress],
        replication: u32,
    ) -> Vec<DatanodeInfo> {
        let live = |holder: &DatanodeAddress| {
            let all = &self.status.datanodes;
            let index = all.binary_search_by_key(&holder.datanode, |it| it.address.datanode);
            all.get(index.ok()?).filter(|it| is_serving(it))
        };
        let mut locations: Vec<_> = holders
            .iter()
            .filter_map(live)
            .map(|it| (self.is_down(it), of_datanode(it)))
            .collect();
        if locations.is_empty() {
            return self.for_writing(&[], &[], replication as usize);
        }
        locations.sort_by_key(|(is_down, location)| (*is_down, self.is_remote(location)));
        locations.into_iter().map(|it| it.1).collect()
    }

    /// At most `count` gateways, best first: datanodes that take writes, on the client's machine or
    /// favoured by it; then other datanodes; then namenodes.
    pub(super) fn for_writing(
        &self,
        excluded: &[DatanodeInfo],
        favored: &[String],
        count: usize,
    ) -> Vec<DatanodeInfo> {
        let mut datanodes: Vec<_> = self
            .live_datanodes()
            .map(|datanode| (datanode, of_datanode(datanode)))
            .collect();
        let first = self.turn.checked_rem(datanodes.len()).unwrap_or(0);
        datanodes.rotate_left(first);
        datanodes.sort_by_cached_key(|(datanode, location)| {
            let id = &location.id;
            let names_it = |name: &String| {
                let host = name
                    .rsplit_once(':')
                    .map_or(name.as_str(), |(host, _)| host);
                host == id.host_name || host == id.ip_address
            };
            let is_unfit =
                is_almost_full(datanode) || datanode.state() != DatanodeAdminState::InService;
            (
                self.is_down(datanode),
                is_unfit,
                self.is_remote(location),
                !favored.iter().any(names_it),
            )
        });
        let namenodes = self
            .status
            .namenodes
            .iter()
            .filter(|namenode| namenode.reachable);
        let others = namenodes
            .map(|namenode| &namenode.hdfs_data_address)
            .chain([&self.own]);
        let others = others
            .filter(|address| !address.is_empty())
            .map(|address| location(address, "", ""));
        let mut chosen: Vec<DatanodeInfo> = Vec::new();
        for candidate in datanodes
            .into_iter()
            .map(|(_, location)| location)
            .chain(others)
        {
            if chosen.len() < count
                && !excluded
                    .iter()
                    .chain(&chosen)
                    .any(|other| other.id.uuid == candidate.id.uuid)
            {
                chosen.push(candidate);
            }
        }
        chosen
    }
}

fn is_serving(datanode: &DatanodeStatus) -> bool {
    datanode.alive && !datanode.hdfs_data_address.is_empty()
}

fn of_datanode(datanode: &DatanodeStatus) -> DatanodeInfo {
    location(
        &datanode.hdfs_data_address,
        &datanode.address.host,
        &datanode.address.rack,
    )
}

/// A gateway's id is its address.
pub(super) fn location(address: &str, host_name: &str, rack: &str) -> DatanodeInfo {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "0"));
    let port = port.parse().unwrap_or(0);
    DatanodeInfo {
        id: DatanodeId {
            ip_address: host.to_owned(),
            host_name: if host_name.is_empty() {
                host
            } else {
                host_name
            }
            .to_owned(),
            uuid: address.to_owned(),
            transfer_port: port,
            info_port: 0,
            ipc_port: port,
        },
        rack: Some(
            if rack.is_empty() {
                "/default-rack"
            } else {
                rack
            }
            .to_owned(),
        ),
    }
}
