//! The garbage collector and the namespace controller.

use std::time::Duration;

use crate::sandbox::apiserver::handlers::deletes::delete_object;
use crate::sandbox::apiserver::registry::{KINDS, Kind, NAMESPACES};
use crate::sandbox::apiserver::storage::Key;
use crate::sandbox::kubelet::Timer;
use crate::sandbox::object::{items_of, key_of};
use crate::sandbox::state::{SandboxState, Work};

/// Deletes the dependents of an owner that is gone, unless they have other owners.
pub(super) fn collect(state: &mut SandboxState, owner_uid: &str) {
    for (kind, key) in state.all_dependents(owner_uid) {
        let Some(object) = state.get(kind, &key) else { continue };
        if items_of(&object["metadata"]["ownerReferences"]).iter().any(|owner| owner["uid"] != owner_uid) {
            remove_owner(state, kind, &key, owner_uid);
        } else {
            delete_object(state, kind, &key, None);
        }
    }
}

pub(crate) fn orphan_dependents(state: &mut SandboxState, owner_uid: &str) {
    for (kind, key) in state.all_dependents(owner_uid) {
        remove_owner(state, kind, &key, owner_uid);
    }
}

fn remove_owner(state: &mut SandboxState, kind: &'static Kind, key: &Key, owner_uid: &str) {
    state.update(kind, key, |object| {
        if let Some(owners) = object["metadata"]["ownerReferences"].as_array_mut() {
            owners.retain(|owner| owner["uid"] != owner_uid);
        }
    });
}

/// Deletes everything in a namespace, then the namespace.
pub(super) fn empty_namespace(state: &mut SandboxState, name: &str) {
    let mut has_remaining = false;
    for kind in KINDS.iter().filter(|k| k.namespaced) {
        let keys: Vec<Key> = state.list(kind, name).map(|object| key_of(object)).collect();
        for key in keys {
            delete_object(state, kind, &key, Some(0));
            has_remaining |= state.get(kind, &key).is_some();
        }
    }
    if has_remaining {
        state.schedule_timer(Duration::from_secs(1), Timer::Queue(Work::Namespace(name.to_owned())));
    } else {
        state.remove(&NAMESPACES, &Key::new("", name));
    }
}
