//! Margins and targets by exhaustive search. It shares no code with the namenode.

/// A set of datanodes, one bit for each.
pub(super) type Nodes = u32;

/// Losses of datanodes, hosts and racks; -1 for data that cannot be read.
pub(super) type Margin = [i32; 3];

pub(super) fn indexes(nodes: Nodes) -> impl Iterator<Item = usize> {
    (0..32).filter(move |index| nodes >> index & 1 == 1)
}

/// Any `needed` of `width` pieces restore the data. Replicas have `needed == 1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Shape {
    pub needed: u32,
    pub width: u32,
}

/// The datanodes, the hosts and the racks, each as a set of datanodes.
pub(super) struct Domains(pub [Vec<Nodes>; 3]);

impl Domains {
    pub fn new(hosts: &[usize], racks: &[usize]) -> Self {
        let own = Vec::from_iter(0..hosts.len());
        Self([&own[..], hosts, racks].map(|names| {
            let mut sets = vec![0; hosts.len()];
            for (index, name) in names.iter().enumerate() {
                sets[*name] |= 1 << index;
            }
            sets.retain(|set| *set != 0);
            sets
        }))
    }

    /// Tries every set of losses. `pieces` has the holders of each distinct piece.
    pub fn margin(&self, needed: u32, pieces: &[Nodes], running: Nodes) -> Margin {
        fn survives(
            is_readable: &dyn Fn(Nodes) -> bool,
            left: Nodes,
            domains: &[Nodes],
            losses: i32,
        ) -> bool {
            let after = |at: usize| {
                survives(
                    is_readable,
                    left & !domains[at],
                    &domains[at + 1..],
                    losses - 1,
                )
            };
            is_readable(left) && (losses == 0 || (0..domains.len()).all(after))
        }
        let is_readable =
            |left: Nodes| pieces.iter().filter(|it| *it & left != 0).count() as u32 >= needed;
        self.0.each_ref().map(|domains| {
            let survived =
                (0..).take_while(|losses| survives(&is_readable, running, domains, *losses));
            survived.last().unwrap_or(-1)
        })
    }

    /// Tries every placement on these datanodes; `None` if they are too few. Racks rank first. For a
    /// stripe, every loss is taken to cost as many fragments as the worst one.
    pub fn target(&self, shape: Shape, nodes: Nodes) -> Option<Margin> {
        let placements =
            (0..=nodes).filter(|it| it & !nodes == 0 && it.count_ones() == shape.width);
        let margins = placements.map(|placement| {
            self.0.each_ref().map(|domains| {
                let loads = domains.iter().map(|it| (it & placement).count_ones());
                match shape.needed {
                    1 => loads.filter(|load| *load > 0).count() as i32 - 1,
                    _ => ((shape.width - shape.needed) / loads.max().unwrap_or(1)) as i32,
                }
            })
        });
        margins.max_by_key(|&[_, hosts, racks]| (racks, hosts))
    }
}
