//! A change of requests or limits that no resize reaches, such as in a `CronJob` or at the level of the pod.
//!
//! A request that git did not have counts as added, even if an operator or a LimitRange gave a higher default to pods
//! that kapr cannot resize.
//!
//! An added limit can be tested, and needs `--allow-one-way`. A missing request follows its limit, so the canary
//! changes both.

use std::fmt;

use crate::core::model::resources::{ResourceKey, Resources};
use crate::core::record::standing::Direction;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResourceChange {
    /// The container or field that has them.
    pub place: String,
    pub before: Resources,
    pub after: Resources,
}

impl ResourceChange {
    pub(crate) fn is_cut(&self) -> bool {
        let before = self.before.with_implied_requests();
        let after = self.after.with_implied_requests();
        ResourceKey::ALL.into_iter().any(|key| Direction::of(key, before.get(key), after.get(key)) == Direction::Cut)
    }
}

impl fmt::Display for ResourceChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |key: ResourceKey| {
            let show = |values: &Resources| values.get(key).map_or_else(|| "none".to_owned(), |one| key.exact(one));
            format!("{key} from {} to {}", show(&self.before), show(&self.after))
        };
        let changed = ResourceKey::ALL.into_iter().filter(|key| self.before.get(*key) != self.after.get(*key));
        write!(f, "{}: {}", self.place, changed.map(describe).collect::<Vec<_>>().join(", "))
    }
}
