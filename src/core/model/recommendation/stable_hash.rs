//! The stable hash order in which steps select pods.

use sha2::{Digest, Sha256};

use crate::core::model::pod::PodUid;

/// A pod's sort key: SHA-256 over the workload's UID, a newline and the pod's UID.
pub(crate) fn stable_hash_key(workload_uid: &str, uid: &PodUid) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update(workload_uid.as_bytes());
    hash.update(b"\n");
    hash.update(uid.0.as_bytes());
    hash.finalize().into()
}

/// The pods in stable hash order, without duplicates. Independent of the machine and of the input order.
pub fn stable_order<'a>(workload_uid: &str, uids: impl IntoIterator<Item = &'a PodUid>) -> Vec<PodUid> {
    let mut keyed = uids.into_iter().map(|uid| (stable_hash_key(workload_uid, uid), uid)).collect::<Vec<_>>();
    keyed.sort();
    keyed.dedup();
    keyed.into_iter().map(|(_, uid)| uid.clone()).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::btree_set;
    use proptest::prelude::*;

    use super::*;

    fn uids(n: usize) -> Vec<PodUid> {
        (0..n).map(|i| PodUid::new(&format!("00000000-0000-4000-8000-{i:012}"))).collect()
    }

    #[test]
    fn the_order_is_fixed() {
        let order = stable_order("shop", &uids(4));
        let last = order.iter().map(|uid| uid.0.chars().last().unwrap()).collect::<String>();
        assert_eq!(last, ORDER_OF_FOUR);
    }

    /// Computed with `printf 'shop\n<uid>' | sha256sum`. A different order would select different pods.
    const ORDER_OF_FOUR: &str = "2130";

    fn some_uids() -> impl Strategy<Value = BTreeSet<PodUid>> {
        btree_set("[0-9a-f]{4}".prop_map(|text| PodUid::new(&text)), 0..40)
    }

    proptest! {
        #[test]
        fn the_order_does_not_depend_on_the_input_order(uids in some_uids(), workload in "[a-z]{1,6}") {
            let forward = stable_order(&workload, uids.iter());
            prop_assert_eq!(&forward, &stable_order(&workload, uids.iter().rev()));
            prop_assert_eq!(forward.into_iter().collect::<BTreeSet<_>>(), uids);
        }
    }
}
