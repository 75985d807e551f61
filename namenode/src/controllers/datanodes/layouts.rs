//! Whether the cluster can place a layout, what the layout survives there, and where fragments go.

use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::storage::{Code, Layout, LayoutAssessment, StorageClass};
use rand::rngs::StdRng;

use super::datanode::Datanode;
use super::placement::{Refusal, Requirements, choose_next};
use super::registry::Registry;
use crate::redundancy::{Excess, Site, Target};

fn targets(registry: &Registry, layout: Layout) -> impl Iterator<Item = &Datanode> {
    registry
        .targets()
        .filter(move |it| layout.class().admits(it.class()))
}

/// Why the layout cannot be placed now, whatever the free space.
pub(crate) fn obstacle(registry: &Registry, layout: Layout, replication: u32) -> Option<String> {
    let needed = layout.code.map_or(replication as usize, Code::width);
    let count = targets(registry, layout).take(needed).count();
    if count < needed {
        let class = match layout.class() {
            StorageClass::Any => String::new(),
            class => format!(" {class}"),
        };
        return Some(format!(
            "{layout} needs {needed}{class} datanodes in service, and the cluster has {count}"
        ));
    }
    let code = layout.code?;
    let fitting = registry
        .topology()
        .domains
        .minimum(code)
        .capacity(targets(registry, layout).map(Datanode::site));
    (fitting < needed).then(|| format!(
        "{layout} allows {} of its {needed} fragments on one host or in one rack, so the live hosts and racks take only {fitting}", code.parity
    ))
}

/// The tolerance is the target of the layout.
pub(crate) fn assess(registry: &Registry, layout: Layout, replication: u32) -> LayoutAssessment {
    let domains = &registry.topology().domains;
    let target = layout
        .code
        .map_or(domains.replicated(replication), |it| domains.coded(it));
    LayoutAssessment {
        tolerance: target.margin.into(),
        obstacle: obstacle(registry, layout, replication),
    }
}

/// Chooses a datanode for one fragment, where its excess beside `others` is acceptable.
pub(crate) fn choose_site(
    registry: &Registry,
    (target, others): (Target, &[Site]),
    accepts: impl Fn(Excess) -> bool,
    requirements: &Requirements<'_>,
    rng: &mut StdRng,
) -> Result<Site, Refusal> {
    let fits = |it: &Datanode| accepts(target.excess(it.site(), others));
    let places = Vec::from_iter(others.iter().map(|it| it.1));
    // Within the limits, the class matters more than a wider spread.
    let mut within = |class: StorageClass| {
        let free_bytes = &|it: &Datanode| {
            (requirements.free_bytes)(it).filter(|_| class.admits(it.class()) && fits(it))
        };
        choose_next(
            registry,
            &places,
            &Requirements {
                free_bytes,
                ..*requirements
            },
            rng,
        )
        .map(Datanode::site)
    };
    match within(requirements.class) {
        Err(Refusal::NoTarget)
            if registry.topology().ssd_count > 0 || requirements.class == StorageClass::Ssd =>
        {
            within(StorageClass::Any)
        }
        chosen => chosen,
    }
}

/// Chooses the datanodes of a new stripe.
pub(crate) fn choose_stripe(
    registry: &Registry,
    code: Code,
    requirements: &Requirements<'_>,
    rng: &mut StdRng,
) -> Result<Vec<DatanodeId>, Refusal> {
    let (domains, mut sites) = (&registry.topology().domains, Vec::new());
    while sites.len() < code.width() {
        let mut choose = |target| {
            choose_site(
                registry,
                (target, &sites),
                Excess::is_zero,
                requirements,
                rng,
            )
        };
        let site = match choose(domains.coded(code)) {
            Err(Refusal::NoTarget) => choose(domains.minimum(code)),
            site => site,
        };
        sites.push(site?);
    }
    Ok(sites.into_iter().map(|it| it.0).collect())
}
