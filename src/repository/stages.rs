//! The environments that a name mentions.

/// Common names of environments. Those on one line mean the same.
const ENVIRONMENTS: [&str; 9] = [
    "prod production prd live",
    "staging stg preprod",
    "dev develop development",
    "test testing",
    "qa",
    "uat",
    "preview review",
    "sandbox",
    "demo",
];

fn is_in(list: &str, word: &str) -> bool {
    list.split_whitespace().any(|known| known == word)
}

pub(crate) fn words(text: &str) -> Vec<String> {
    text.split(|next: char| !next.is_alphabetic()).filter(|word| !word.is_empty()).map(str::to_lowercase).collect()
}

fn stage(word: &str) -> Option<&'static str> {
    ENVIRONMENTS.into_iter().find(|names| is_in(names, word))?.split(' ').next()
}

/// The environments in the name of a namespace, cluster or environment, each by its first name in `ENVIRONMENTS`.
pub(crate) fn stages(name: &str) -> impl Iterator<Item = &'static str> + use<> {
    words(name).into_iter().filter_map(|word| stage(&word))
}

/// Whether two paths differ in one name, and that of `other` is another environment's, as for `apps/prod` and `apps/test`.
pub(crate) fn is_sibling_stage(other: &str, own: &str) -> bool {
    let differing = other.split('/').zip(own.split('/')).filter(|(left, right)| left != right).collect::<Vec<_>>();
    let [(other_name, own_name)] = differing[..] else { return false };
    other.matches('/').count() == own.matches('/').count()
        && stages(other_name).any(|stage| stages(own_name).all(|known| known != stage))
        && !words(other_name).iter().any(|word| is_in("base common shared", word))
}
