//! What a pod template or manifest gives a new pod: a request that it omits follows its limit.
//!
//! This does not hold for a run's target, which leaves an omitted request as it is. So a target `has` a value, and a
//! template `gives` it.

use crate::core::model::resources::{ContainerResources, ResourceKey, Resources, Setting, Slot};

impl Resources {
    /// Whether this container of a template has all of the values, or implies them.
    pub(crate) fn gives_all(&self, values: &Self) -> bool {
        self.lacking(values).is_empty()
    }

    /// Those of the values that must still be written to this container of a template.
    pub(crate) fn lacking(&self, values: &Self) -> Self {
        values.without_requests_implied_by(&[*self]).changes_from(self)
    }

    /// These values, without each request that follows its limit to the same amount in all of `templates`. Once written,
    /// it would no longer follow. A request that comes without its limit is meant to be written.
    #[must_use]
    pub(crate) fn without_requests_implied_by(mut self, templates: &[Self]) -> Self {
        for (request, limit) in ResourceKey::PAIRS {
            let follows_limit = |template: &Self| template.get(request).is_none() && template.get(limit).is_some();
            if self.get(request) == self.get(limit) && templates.iter().all(follows_limit) {
                self.set(request, None);
            }
        }
        self
    }
}

impl ContainerResources {
    /// The millicores or bytes that this template gives a new pod in a slot.
    pub(crate) fn given(&self, slot: &Slot) -> Option<u64> {
        self.get(&slot.container)?.with_implied_requests().get(slot.key)
    }

    /// The highest amount that any of these pods or templates gives in each slot.
    pub(crate) fn highest<'a>(all: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut highest = Self::new();
        for (name, values) in all.into_iter().flatten() {
            let known = highest.entry(name.clone()).or_default();
            *known = known.combine(&values.with_implied_requests(), u64::max);
        }
        highest
    }

    /// Takes the higher amounts of `values`, which need not be all of a container's, and so imply no request.
    pub(crate) fn raise_to(&mut self, values: &Self) {
        for value in values.settings() {
            if self.amount(&value.slot) < Some(value.amount) {
                self.set(value);
            }
        }
    }

    /// Whether this template gives a new pod the value.
    pub(crate) fn gives(&self, setting: &Setting) -> bool {
        self.given(&setting.slot) == Some(setting.amount)
    }

    /// Whether a change from `old` to `new` only takes pods from a cut back to this template. Its undo has nothing to
    /// restore in the template or on a new pod, because neither had that cut.
    pub(crate) fn is_return_from_cut(&self, old: Option<u64>, new: &Setting) -> bool {
        self.gives(new) && old.is_some_and(|old| old < new.amount)
    }

    /// Whether this template has all of the values, or implies them.
    pub(crate) fn gives_all(&self, values: &Self) -> bool {
        values.iter().all(|(name, values)| self.get(name).is_some_and(|own| own.gives_all(values)))
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use crate::core::testing::parse_resources;

    #[rstest]
    #[case::follows("limits.cpu=1", "requests.cpu=2,limits.cpu=2", "limits.cpu=2")]
    #[case::stays_behind("limits.cpu=1", "requests.cpu=1,limits.cpu=2", "requests.cpu=1,limits.cpu=2")]
    #[case::written_out("limits.cpu=1", "requests.cpu=1", "requests.cpu=1")]
    #[case::explicit("requests.cpu=1,limits.cpu=1", "requests.cpu=2,limits.cpu=2", "requests.cpu=2,limits.cpu=2")]
    #[case::new_limit("limits.memory=1Gi", "requests.cpu=2,limits.cpu=2", "requests.cpu=2,limits.cpu=2")]
    fn only_a_request_that_follows_its_limit_is_left_out(
        #[case] template: &str,
        #[case] values: &str,
        #[case] want: &str,
    ) {
        let template = parse_resources(template);
        let values = parse_resources(values);
        let written = values.without_requests_implied_by(&[template]);
        assert_eq!(written, parse_resources(want));
        assert!(!template.gives_all(&values));
        assert!(template.overlaid(&written).gives_all(&values));
    }
}
