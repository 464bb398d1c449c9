//! The table of node pools, as text and as Markdown.

use super::pull_request::{Section, code};
use super::term::page::Page;
use super::term::table::{Column, Spare, Table};
use super::term::text::plural;
use crate::core::recommend::pools::{Dimension, NodeBound, Pool};

/// The pools that run the selected pods, or why they are not known.
#[derive(Clone, Debug)]
pub(crate) enum Pools {
    Read(Vec<Pool>),
    Unreadable(String),
}

const COLUMNS: &[Column] = &[
    Column::new("POOL"),
    Column::new("NODES"),
    Column::new("CPU"),
    Column::new("MEMORY"),
    Column::new("LIMITED BY"),
    Column::new("COULD GO"),
];

const CAVEAT: &str = "The nodes in parentheses could go without the change. Both are upper bounds while the pods stay in \
                      their pool. They do not consider pending pods, affinity, volumes, disruption budgets, or the \
                      node autoscaler's thresholds and minimum.";

impl Pools {
    fn known(&self) -> &[Pool] {
        if let Self::Read(pools) = self { pools } else { &[] }
    }

    pub(crate) fn add_to(&self, page: &mut Page) {
        if let Self::Unreadable(reason) = self {
            page.messages("nodes", [format!("not shown: {reason}")]);
        }
        if self.known().is_empty() {
            return;
        }

        let mut table = Table::new(COLUMNS, false);
        self.known().iter().for_each(|pool| table.row(cells(pool)));
        table.fit(page.line_width(), Spare { columns: &[], prose: &["POOL"] });
        page.gap();
        page.table(&table);
        if self.promises_nodes() {
            page.line(CAVEAT);
        }
        page.gap();
    }

    pub(crate) fn section(&self) -> Section {
        if let Self::Unreadable(reason) = self {
            let mut section = Section::list("Nodes");
            section.add("Not shown", [reason]);
            return section;
        }
        self.table().with_afterword(self.caveat().unwrap_or_default())
    }

    pub(crate) fn table(&self) -> Section {
        let mut section = Section::table("Nodes", &["Pool", "Nodes", "CPU", "Memory", "Limited by", "Could go"]);
        for pool in self.known() {
            let [name, nodes, cpu, memory, limit, could_go] = cells(pool);
            let name = if name.is_empty() { code("<none>") } else { code(&name) };
            section.row(&[&name, &nodes, &cpu, &memory, &limit, &could_go]);
        }
        section
    }

    pub(crate) fn caveat(&self) -> Option<&'static str> {
        self.promises_nodes().then_some(CAVEAT)
    }

    /// Whether nodes could go because of the change, or a pool lacks room.
    pub(crate) fn call_for_attention(&self) -> bool {
        let mut bounds = self.known().iter().filter_map(|pool| pool.bound.as_ref());
        bounds.any(|bound| bound.could_go > bound.could_go_today || bound.lacking > 0)
    }

    fn promises_nodes(&self) -> bool {
        self.known().iter().filter_map(|pool| pool.bound.as_ref()).any(|bound| bound.could_go > 0)
    }
}

fn cells(pool: &Pool) -> [String; 6] {
    let limit = pool.bound.as_ref().map_or("-", |bound| match bound.limited_by {
        Dimension::Cpu => "CPU",
        Dimension::Memory => "memory",
        Dimension::Pods => "pods",
    });
    let could_go = pool.bound.as_ref().map_or_else(|| "-".to_owned(), could_go);
    let [cpu, memory] = [Dimension::Cpu, Dimension::Memory].map(|dimension| shares(pool, dimension));
    [pool.name.clone(), pool.nodes.to_string(), cpu, memory, limit.to_owned(), could_go]
}

fn could_go(bound: &NodeBound) -> String {
    match *bound {
        NodeBound { lacking: lacking @ 1.., .. } => {
            format!("lacks {}", plural(usize::try_from(lacking).unwrap_or(usize::MAX), "node"))
        }
        NodeBound { could_go: 0, .. } => "0".to_owned(),
        NodeBound { could_go, could_go_today, .. } => format!("at most {could_go} ({could_go_today} today)"),
    }
}

/// `79% → 31%`, or `65%`.
fn shares(pool: &Pool, dimension: Dimension) -> String {
    let whole = u128::from(pool.allocatable.get(dimension)).max(1);
    let [before, after] =
        [pool.before, pool.after].map(|load| (u128::from(load.get(dimension)) * 100 + whole / 2) / whole);
    if before == after { format!("{before}%") } else { format!("{before}% → {after}%") }
}

#[cfg(test)]
mod tests {
    use insta::assert_snapshot;

    use super::*;
    use crate::core::recommend::pools::Load;

    /// Its CPU requests go from 79% to `cpu_after`.
    fn pool(name: &str, cpu_after: u64, [could_go, could_go_today, lacking]: [u64; 3]) -> Pool {
        let largest = vec!["shop/search".into(), "shop/cart".into()];
        Pool {
            name: name.to_owned(),
            nodes: 13,
            allocatable: Load { millicores: 100, bytes: 100, pods: 100 },
            before: Load { millicores: 79, bytes: 64, pods: 10 },
            after: Load { millicores: cpu_after, bytes: 48, pods: 10 },
            bound: Some(NodeBound { limited_by: Dimension::Memory, largest, could_go, could_go_today, lacking }),
        }
    }

    #[test]
    fn the_table_fits_80_columns() {
        let spot = Pool { bound: None, ..pool("spot", 79, [0; 3]) };
        let pools = vec![pool("general", 31, [5, 2, 0]), pool("eks-runners-20270104000000001", 120, [0, 0, 3]), spot];
        let mut page = Page::new(80);
        Pools::Read(pools).add_to(&mut page);
        assert_snapshot!(page.into_text());
    }
}
