//! A list of names that is cut short in a message.

/// `a, b and 3 more`, with `limit` names. One further name is listed rather than counted.
pub(crate) fn name_list(names: impl IntoIterator<Item = impl AsRef<str>>, limit: usize) -> String {
    let mut names = names.into_iter();
    let listed = names.by_ref().take(limit).map(|name| name.as_ref().to_owned()).collect::<Vec<_>>().join(", ");
    match (names.next(), names.count()) {
        (None, _) => listed,
        (Some(last), 0) => format!("{listed}, {}", last.as_ref()),
        (Some(_), more) => format!("{listed} and {} more", more + 1),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_single_name_is_never_counted() {
        let lists = [1, 2, 3].map(|limit| super::name_list(["a", "b", "c"], limit));
        assert_eq!(lists, ["a and 2 more", "a, b, c", "a, b, c"]);
    }
}
