//! The order in which responders are activated.

use std::cmp::Ordering;

use serde::Serialize;

/// The imperative evictor, every pod's default responder. It uses the eviction subresource, which respects PDBs.
pub(crate) const EVICTOR: &str = "imperative-eviction.k8s.io/evictor";

/// A pod's own responders have a priority of at least 1000, so the evictor is always last.
pub(crate) const EVICTOR_PRIORITY: i32 = 100;

/// An entry of `spec.evictionResponders`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Responder {
    /// `example.com/name`.
    pub name: Box<str>,
    pub priority: i32,
}

/// A pod's responders and the evictor, in activation order.
pub(crate) fn activation_order(declared: &[Responder]) -> Vec<Responder> {
    let mut responders = declared.to_vec();
    if !responders.iter().any(|responder| &*responder.name == EVICTOR) {
        responders.push(Responder { name: EVICTOR.into(), priority: EVICTOR_PRIORITY });
    }
    responders.sort_by(compare);
    responders
}

/// Orders by descending priority, then by domain (label by label from the TLD, parents before subdomains), then by the
/// key after the slash.
pub(crate) fn compare(a: &Responder, b: &Responder) -> Ordering {
    let parts = |responder: &Responder| {
        let (domain, key) = responder.name.split_once('/').unwrap_or((&responder.name, ""));
        (domain.split('.').rev().map(str::to_owned).collect::<Vec<_>>(), key.to_owned())
    };
    b.priority.cmp(&a.priority).then_with(|| parts(a).cmp(&parts(b)))
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    fn order(list: &[(&str, i32)]) -> Vec<String> {
        let declared = list.iter().map(|(name, priority)| Responder { name: (*name).into(), priority: *priority });
        activation_order(&declared.collect::<Vec<_>>()).into_iter().map(|responder| responder.name.into()).collect()
    }

    #[rstest]
    #[case::none(&[], &[])]
    #[case::priorities(
        &[("fallback.rescue.com/last", 1000), ("operator.acme.io/db", 10_000), ("hooks.acme.io/pre", 10_001)],
        &["hooks.acme.io/pre", "operator.acme.io/db", "fallback.rescue.com/last"]
    )]
    #[case::domains_compare_from_the_tld(
        &[("z.acme.com/a", 5000), ("acme.com/z", 5000), ("a.acme.com/z", 5000), ("a.acme.com/b", 5000),
          ("acme.io/a", 5000), ("acme.dev/a", 5000)],
        &["acme.com/z", "a.acme.com/b", "a.acme.com/z", "z.acme.com/a", "acme.dev/a", "acme.io/a"]
    )]
    #[case::a_dash_does_not_separate_labels(
        &[("b.foo.com/x", 5000), ("a-foo.com/x", 5000), ("foo.com/x", 5000), ("foo-a.com/x", 5000)],
        &["a-foo.com/x", "foo.com/x", "b.foo.com/x", "foo-a.com/x"]
    )]
    fn responders_are_sorted_into_activation_order(#[case] declared: &[(&str, i32)], #[case] expected: &[&str]) {
        assert_eq!(order(declared), [expected, &[EVICTOR]].concat());
    }
}
