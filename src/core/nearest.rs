//! The known word that a mistyped one probably meant. Used by messages only; nothing is ever decided by it.

/// Words longer than this are not typing mistakes, and the distance costs the product of the lengths.
const MAX_WORD: usize = 64;

/// The nearest of `known` to `word`, when the two are close enough for one to be a slip of the other: at most a third
/// of the letters differ (at least one may), upper and lower case not counted. Of equally near words, the first.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if word.is_empty() || word.chars().count() > MAX_WORD {
        return None;
    }
    let typed = word.to_lowercase();
    let allowed = (typed.chars().count() / 3).max(1);
    known
        .into_iter()
        .filter(|known| known.chars().count() <= MAX_WORD)
        .map(|known| (strsim::osa_distance(&typed, &known.to_lowercase()), known))
        .filter(|(distance, _)| *distance <= allowed)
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
    fn resource_names(#[case] word: &str, #[case] want: Option<&str>) {
        assert_eq!(nearest(word, ["cpu", "memory"]), want);
    }

    proptest! {
        #[test]
        fn a_known_word_is_nearest_to_itself(word in "[a-z]{1,12}", other in "[a-z]{1,12}") {
            prop_assert_eq!(nearest(&word, [other.as_str(), word.as_str()]), Some(word.as_str()));
        }

        #[test]
        fn any_words_are_answered(word in ".{0,80}", known in ".{0,80}") {
            let _ = nearest(&word, [known.as_str()]);
        }
    }
}
