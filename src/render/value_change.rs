//! The change of one request or limit, in a long form for sentences and a short one for tables.

use crate::core::model::resources::ResourceKey;

/// Further amounts are not listed.
const MAX_AMOUNTS: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Arrow {
    Unicode,
    /// For logs and Kubernetes events.
    Ascii,
}

/// The pods may differ on either side. `None` is a value that is not set.
#[derive(Clone, Debug)]
pub(crate) struct ValueChange {
    key: ResourceKey,
    from: Vec<Option<u64>>,
    to: Vec<Option<u64>>,
}

impl ValueChange {
    pub(crate) fn new(
        key: ResourceKey,
        old: impl IntoIterator<Item = Option<u64>>,
        new: impl Into<Option<u64>>,
    ) -> Self {
        let mut from = Vec::new();
        for amount in old {
            if !from.contains(&amount) {
                from.push(amount);
            }
        }
        Self { key, from, to: vec![new.into()] }
    }

    /// The change that a rollback makes.
    #[must_use]
    pub(crate) fn reversed(self) -> Self {
        if self.is_change() { Self { from: self.to, to: self.from, ..self } } else { self }
    }

    pub(crate) fn is_change(&self) -> bool {
        !self.from.is_empty() && self.from != self.to
    }

    /// `requests.cpu 100m → 250m`, or `requests.cpu 250m` if it stays.
    pub(crate) fn long(&self, arrow: Arrow) -> String {
        format!("{} {}", self.key, self.long_amounts(arrow))
    }

    /// `cpu 100m→250m`, or `cpu 250m` if it stays.
    pub(crate) fn short(&self) -> String {
        format!("{} {}", short_name(self.key), self.short_amounts())
    }

    /// For a place that already names the value.
    pub(crate) fn long_amounts(&self, arrow: Arrow) -> String {
        let arrow = if arrow == Arrow::Ascii { " -> " } else { " → " };
        self.amounts(arrow, " or ")
    }

    /// It has no spaces, and leaves out the pods that stay as they are.
    pub(crate) fn short_amounts(&self) -> String {
        let mut changing = self.clone();
        let (several, one) =
            if self.to.len() > 1 { (&mut changing.to, &self.from) } else { (&mut changing.from, &self.to) };
        several.retain(|amount| !one.contains(amount));
        several.sort_unstable();
        changing.amounts("→", "/")
    }

    fn amounts(&self, arrow: &str, separator: &str) -> String {
        match (&self.from[..], &self.to[..]) {
            _ if !self.is_change() => self.list(&self.to, separator),
            ([Some(from)], [Some(to)]) => {
                let (from, to) = self.key.display_pair(*from, *to);
                format!("{from}{arrow}{to}")
            }
            (from, to) => format!("{}{arrow}{}", self.list(from, separator), self.list(to, separator)),
        }
    }

    fn list(&self, amounts: &[Option<u64>], separator: &str) -> String {
        let texts =
            amounts.iter().take(MAX_AMOUNTS).map(|one| one.map_or("none".to_owned(), |one| self.key.display(one)));
        let others = (amounts.len() > MAX_AMOUNTS).then(|| "others".to_owned());
        texts.chain(others).collect::<Vec<_>>().join(separator)
    }
}

/// A bare resource name means its request.
const fn short_name(key: ResourceKey) -> &'static str {
    match key {
        ResourceKey::RequestsCpu => "cpu",
        ResourceKey::RequestsMemory => "memory",
        ResourceKey::LimitsCpu => "cpu limit",
        ResourceKey::LimitsMemory => "memory limit",
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case(&[Some(100)], "requests.cpu 100m → 250m", "cpu 100m→250m", "cpu 250m→100m")]
    #[case(&[None], "requests.cpu none → 250m", "cpu none→250m", "cpu 250m→none")]
    #[case(&[Some(250), Some(250)], "requests.cpu 250m", "cpu 250m", "cpu 250m")]
    #[case(&[], "requests.cpu 250m", "cpu 250m", "cpu 250m")]
    #[case(&[Some(250), Some(100)], "requests.cpu 250m or 100m → 250m", "cpu 100m→250m", "cpu 250m→100m")]
    #[case(&[Some(150), Some(100)], "requests.cpu 150m or 100m → 250m", "cpu 100m/150m→250m", "cpu 250m→100m/150m")]
    fn a_change_has_two_forms(
        #[case] old: &[Option<u64>],
        #[case] long: &str,
        #[case] short: &str,
        #[case] undone: &str,
    ) {
        let change = ValueChange::new(ResourceKey::RequestsCpu, old.iter().copied(), 250);
        assert_eq!([change.long(Arrow::Unicode), change.short(), change.reversed().short()], [long, short, undone]);
    }
}
