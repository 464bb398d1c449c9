//! The short forms of the operands: `db-0` for a pod, and `node/NAME` for `--node`.

use super::EvictArgs;
use crate::cli::args::workload::is_bare_name;
use crate::error::{CommandError, CommandResult};

fn is_node_type(word: &str) -> bool {
    matches!(word, "node" | "nodes" | "no")
}

impl EvictArgs {
    pub(crate) fn normalized(mut self) -> CommandResult<Self> {
        let words = std::mem::take(&mut self.pods_or_workload);
        match &words[..] {
            [kind] if is_node_type(kind) => {
                return Err(CommandError::usage("no node is named").hint("write node/NAME; -l selects pods, not nodes"));
            }
            [kind, names @ ..] if is_node_type(kind) => self.node.extend_from_slice(names),
            [kind, ..] if !kind.contains('/') && !is_bare_name(kind) => self.pods_or_workload = words,
            _ => words.into_iter().for_each(|word| self.add_operand(word)),
        }

        if self.selector.is_some() && !self.pods_or_workload.is_empty() {
            return Err(
                CommandError::usage("-l cannot be used with the name of a pod or a workload").hint("omit one of them")
            );
        }
        if self.off_target && !self.node.is_empty() {
            return Err(CommandError::usage("--off-target cannot be used with a node").hint("name a workload instead"));
        }
        Ok(self)
    }

    fn add_operand(&mut self, word: String) {
        match word.split_once('/') {
            Some((kind, name)) if is_node_type(kind) && !name.contains('/') => self.node.push(name.to_owned()),
            None if is_bare_name(&word) => self.pods_or_workload.push(format!("pod/{word}")),
            _ => self.pods_or_workload.push(word),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[rstest::rstest]
    #[case("db-0 db-1", "pod/db-0 pod/db-1", "")]
    #[case("sts db", "sts db", "")]
    #[case("node/a db-0", "pod/db-0", "a")]
    #[case("nodes a b", "", "a b")]
    #[case("node/deployment/web", "node/deployment/web", "")]
    fn operands_are_sorted_into_pods_and_nodes(#[case] line: &str, #[case] operands: &str, #[case] nodes: &str) {
        let args = EvictArgs { pods_or_workload: line.split(' ').map(str::to_owned).collect(), ..EvictArgs::default() };
        let args = args.normalized().unwrap();
        assert_eq!([args.pods_or_workload.join(" "), args.node.join(" ")], [operands, nodes]);
    }

    #[test]
    fn a_missing_node_name_does_not_widen_the_selection() {
        let args = EvictArgs {
            pods_or_workload: vec!["node".to_owned()],
            selector: Some("app=web".to_owned()),
            ..EvictArgs::default()
        };
        assert!(args.normalized().is_err());
    }
}
