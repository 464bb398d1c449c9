//! Which workloads of a fleet were changed at the same time.

use std::collections::{BTreeMap, BTreeSet};

/// For each running member, the others that have run beside it.
#[derive(Default)]
pub(crate) struct Overlaps(BTreeMap<usize, BTreeSet<usize>>);

impl Overlaps {
    pub(crate) fn start(&mut self, member: usize) {
        let running = self.0.keys().copied().collect();
        for others in self.0.values_mut() {
            others.insert(member);
        }
        self.0.insert(member, running);
    }

    pub(crate) fn end(&mut self, member: usize) -> BTreeSet<usize> {
        self.0.remove(&member).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_members_that_ran_together_overlap() {
        let mut overlaps = Overlaps::default();
        overlaps.start(0);
        overlaps.start(1);
        assert_eq!(overlaps.end(0), [1].into());
        overlaps.start(2);
        assert_eq!(overlaps.end(2), [1].into());
        assert_eq!(overlaps.end(1), [0, 2].into());
    }
}
