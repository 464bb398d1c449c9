//! The garbage collector and the namespace controller.

use crate::sandbox::apiserver::registry::{KINDS, NAMESPACES};
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::state::{SandboxState, kind_of};

/// Deletes the dependents of an owner that is gone.
pub(super) fn collect(state: &mut SandboxState, owner: &str) {
    for dependent in state.all_dependents(owner) {
        let Some(kind) = kind_of(dependent.id) else { continue };
        let Some(object) = state.get(kind, &dependent.key) else { continue };
        let references = object["metadata"]["ownerReferences"].as_array();
        let has_other_owners = references.into_iter().flatten().any(|r| r["uid"] != owner);
        if has_other_owners {
            state.update(kind, &dependent.key, |object| {
                if let Some(list) = object["metadata"]["ownerReferences"].as_array_mut() {
                    list.retain(|r| r["uid"] != owner);
                }
            });
        } else {
            crate::sandbox::apiserver::handlers::deletes::delete_object(state, kind, &dependent.key, None);
        }
    }
}

/// Deletes everything in a namespace, then the namespace.
pub(super) fn empty_namespace(state: &mut SandboxState, name: &str) {
    let mut has_remaining = false;
    for kind in KINDS.iter().filter(|k| k.namespaced) {
        let keys: Vec<Key> = state.store.list(kind.id, Some(name)).map(|(key, _)| key.clone()).collect();
        for key in keys {
            crate::sandbox::apiserver::handlers::deletes::delete_object(state, kind, &key, Some(0));
            has_remaining |= state.get(kind, &key).is_some();
        }
    }
    let key = (String::new(), name.to_owned());
    if has_remaining {
        let retry = crate::sandbox::kubelet::Timer::Queue(crate::sandbox::state::Work::Namespace(name.to_owned()));
        state.after(std::time::Duration::from_secs(1), retry);
    } else {
        state.remove(&NAMESPACES, &key);
    }
}
