//! "Did you mean" suggestions. Used only in messages.

/// Longer words are unlikely to be typos, and edit distance is quadratic.
const MAX_WORD_LEN: usize = 64;

/// The word in `known` that is closest to `input`, ignoring case; the first wins a tie. The edit distance may be up to
/// a third of the length of `input`, and 1 is always allowed.
pub(crate) fn nearest<'a>(input: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if input.is_empty() || input.chars().count() > MAX_WORD_LEN {
        return None;
    }
    let lowercase = input.to_lowercase();
    let max_distance = (lowercase.chars().count() / 3).max(1);
    known
        .into_iter()
        .filter(|known| known.chars().count() <= MAX_WORD_LEN)
        .map(|known| (strsim::osa_distance(&lowercase, &known.to_lowercase()), known))
        .filter(|(distance, _)| *distance <= max_distance)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, known)| known)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case("cpuu", Some("cpu"))]
    #[case("cup", Some("cpu"))]
    #[case("mem", None)]
    #[case("memroy", Some("memory"))]
    #[case("CPU", Some("cpu"))]
    #[case("x", None)]
    #[case("", None)]
    fn only_close_words_are_suggested(#[case] input: &str, #[case] want: Option<&str>) {
        assert_eq!(nearest(input, ["cpu", "memory"]), want);
    }

    proptest! {
        #[test]
        fn a_known_word_is_nearest_to_itself(word in "[a-z]{1,12}", other in "[a-z]{1,12}") {
            prop_assert_eq!(nearest(&word, [other.as_str(), word.as_str()]), Some(word.as_str()));
        }

        #[test]
        fn arbitrary_words_do_not_panic(word in ".{0,80}", known in ".{0,80}") {
            let _ = nearest(&word, [known.as_str()]);
        }
    }
}
