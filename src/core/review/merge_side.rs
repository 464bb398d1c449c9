//! Which parent of a merge commit has the work that the merge has brought to the deployed branch.
//!
//! Usually it is the second. But `git pull` and a forge's "update branch" merge the deployed branch into the work, and a
//! push or a fast-forward then makes that commit the tip of the deployed branch.

/// What `git merge origin` merges.
const DEFAULT_BRANCH: &str = "HEAD";

/// What git or a forge has written about a merge.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MergeSubject<'a> {
    /// GitHub and Bitbucket do not name the branch that it was merged into.
    PullRequest,
    Branches {
        source: &'a str,
        origin: Origin<'a>,
        /// Git leaves out the default branch.
        target: Option<&'a str>,
    },
}

/// Where the merged branch has come from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Origin<'a> {
    SameRepository,
    Remote(&'a str),
    Url(&'a str),
}

pub(crate) struct MergeFacts<'a> {
    pub subject: Option<MergeSubject<'a>>,
    /// The branches that the owners sync, and that have the merge.
    pub deployed: Vec<&'a str>,
    /// The merged branch is one of the deployed repository, and not of a fork.
    pub is_own_origin: bool,
    /// Whether the commits that only the first parent has carry kapr's trailers.
    pub first_has_trailers: bool,
    pub second_has_trailers: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WorkSide {
    First,
    Second,
    /// The subject does not say, and nothing speaks against the usual order.
    ProbablySecond,
    Unclear,
}

impl<'a> MergeSubject<'a> {
    /// A convention may put a prefix such as `chore: ` before the subject.
    pub(crate) fn parse(subject: &'a str) -> Option<Self> {
        let subject = subject.trim();
        // The title of a pull request may say anything.
        let number = subject.strip_suffix(')').and_then(|rest| rest.rsplit_once(" (#"));
        if number.is_some_and(|(_, number)| number.parse::<u64>().is_ok()) {
            return Some(Self::PullRequest);
        }
        subject.match_indices(['M', 'P']).find_map(|(start, _)| Self::without_prefix(&subject[start..]))
    }

    fn without_prefix(subject: &'a str) -> Option<Self> {
        if ["Merge pull request #", "Pull request #", "Merged in ", "Merged PR "]
            .iter()
            .any(|start| subject.starts_with(start))
        {
            return Some(Self::PullRequest);
        }

        let (merged, target) = match subject.rsplit_once(" into ") {
            Some((merged, target)) => (merged, Some(branch_name(target))),
            None => (subject, None),
        };
        let (source, origin) = if let Some(rest) = merged.strip_prefix("Merge remote-tracking branch ") {
            let name = branch_name(rest).trim_start_matches("refs/remotes/");
            let (remote, source) = name.split_once('/').unwrap_or((name, DEFAULT_BRANCH));
            (source, Origin::Remote(remote))
        } else if let Some(rest) = merged.strip_prefix("Merge branch ") {
            rest.split_once(" of ").map_or((rest, Origin::SameRepository), |(source, url)| (source, Origin::Url(url)))
        } else if merged.starts_with("Merge pull request '") {
            (merged.rsplit_once(" from ")?.1, Origin::SameRepository)
        } else if let Some(commit) = merged.strip_prefix("Merge commit ") {
            (commit, Origin::SameRepository)
        } else {
            let source = merged.strip_prefix("Merged ").or_else(|| merged.strip_prefix("Merge "))?;
            let are_names = !source.contains(' ') && target.is_some_and(|target| !target.contains(' '));
            (are_names.then_some(source)?, Origin::SameRepository)
        };
        Some(Self::Branches { source: branch_name(source), origin, target })
    }
}

/// GitHub writes `OWNER:BRANCH` when it updates the branch of a fork. No branch has a colon in its name.
fn branch_name(word: &str) -> &str {
    let name = word.trim_matches('\'').trim_start_matches("refs/heads/");
    name.split_once(':').map_or(name, |(_, branch)| branch)
}

impl MergeFacts<'_> {
    pub(crate) fn work_side(&self) -> WorkSide {
        match self.side_in_subject() {
            Some(side) => side,
            None if self.first_has_trailers && !self.second_has_trailers => WorkSide::Unclear,
            None => WorkSide::ProbablySecond,
        }
    }

    fn side_in_subject(&self) -> Option<WorkSide> {
        let MergeSubject::Branches { source, target, .. } = self.subject? else { return Some(WorkSide::Second) };
        let is_from_deployed = self.deployed.contains(&source) || (source == DEFAULT_BRANCH && self.is_own_origin);

        match target.filter(|target| *target != source) {
            Some(target) if self.deployed.contains(&target) => Some(WorkSide::Second),
            Some(_) => is_from_deployed.then_some(WorkSide::First),
            // The merge of a fork's branch of the same name.
            None if is_from_deployed && !self.is_own_origin => None,
            // A pull on the deployed branch itself joins two lines of work, and either may be meant.
            None if is_from_deployed && self.second_has_trailers && !self.first_has_trailers => Some(WorkSide::Unclear),
            None if is_from_deployed => Some(WorkSide::First),
            None => target.is_none().then_some(WorkSide::Second),
        }
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::WorkSide::{First, ProbablySecond, Second, Unclear};
    use super::*;

    fn facts<'a>(subject: &'a str, deployed: &'a str) -> MergeFacts<'a> {
        MergeFacts {
            subject: MergeSubject::parse(subject),
            deployed: deployed.split(',').collect(),
            is_own_origin: !subject.contains("fork"),
            first_has_trailers: true,
            second_has_trailers: false,
        }
    }

    #[rstest]
    #[case("Merge branch 'main' into resize", First)]
    #[case("Merge branch 'main' into 'resize'", First)]
    #[case("Merge branch 'shop:main' into resize", First)]
    #[case("Merge branch 'refs/heads/main' into resize", First)]
    #[case("Merge branch 'main' of forge.example:shop/deploy into resize", First)]
    #[case("Merge branch 'main' of https://forge.example/shop/deploy", First)]
    #[case("Merge branch 'main' of ../remote into main", First)]
    #[case("Merge remote-tracking branch 'origin/main' into team/resize", First)]
    #[case("Merged main into resize", First)]
    #[case("Merge main into right-size/shop", First)]
    #[case("chore(deps): Merge main into right-size/shop", First)]
    #[case("[PLAT-1]Merge main into right-size/shop", First)]
    #[case("Merge remote-tracking branch 'origin' into resize", First)]
    #[case("Merge remote-tracking branch 'origin/HEAD' into resize", First)]
    #[case("Merge commit '0a1b2c3'", Second)]
    #[case("Merge commit '0a1b2c3' into resize", Unclear)]
    #[case("Pull request #7: Merge main into resize", Second)]
    #[case("Right-size shop (#7)", Second)]
    #[case("chore: right-size shop (#7)", Second)]
    #[case("Merge branch 'right-size/shop' into 'main'", Second)]
    #[case("Merge pull request 'Right-size shop' (#7) from right-size/shop into main", Second)]
    #[case("Merge the hotfix into resize", Unclear)]
    #[case("Merge branch 'resize'", Second)]
    #[case("Merge branch 'team/main'", Second)]
    #[case("Merge branch 'resize' into 'main'", Second)]
    #[case("Merge remote-tracking branch 'origin/resize' into main", Second)]
    #[case("Merge pull request #7 from fork/main", Second)]
    #[case("Merge pull request 'Merge main into it' (#7) from resize into main", Second)]
    #[case("Merged in resize (pull request #7)", Second)]
    #[case("Merge branch 'main' of https://forge.example/fork/deploy", Unclear)]
    #[case("Merge branch 'resize' into staging", Unclear)]
    #[case("Catch up", Unclear)]
    fn a_subject_names_the_side(#[case] subject: &str, #[case] want: WorkSide) {
        assert_eq!(facts(subject, "main").work_side(), want);
    }

    #[rstest]
    #[case("Merge branch 'main' of ../remote", Unclear)]
    #[case("Merge branch 'main' of ../remote into by-hand", First)]
    fn a_pull_may_bring_a_proposal(#[case] subject: &str, #[case] want: WorkSide) {
        let facts = MergeFacts { first_has_trailers: false, second_has_trailers: true, ..facts(subject, "main") };
        assert_eq!(facts.work_side(), want);
    }

    #[rstest]
    fn a_promotion_is_an_ordinary_merge(#[values("production", "main,production")] deployed: &str) {
        assert_eq!(facts("Merge branch 'main' into production", deployed).work_side(), Second);
    }

    #[rstest]
    #[case(false, false)]
    #[case(false, true)]
    #[case(true, true)]
    fn other_trailers_keep_the_usual_order(#[case] first_has_trailers: bool, #[case] second_has_trailers: bool) {
        let facts = MergeFacts { first_has_trailers, second_has_trailers, ..facts("Catch up", "main") };
        assert_eq!(facts.work_side(), ProbablySecond);
    }
}
