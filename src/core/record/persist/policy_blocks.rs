//! The parameters of a policy: the resource blocks that it writes, may replace, and keeps.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::block::ResourceBlock;
use super::template::TemplateResources;
use crate::core::model::resources::ContainerResources;

/// Resource blocks by container name.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PolicyBlocks {
    /// The complete blocks that the policy writes.
    pub want: BTreeMap<String, ResourceBlock>,
    /// Blocks that `want` may replace. Any other incoming block is the user's choice and is left unchanged.
    pub from: BTreeMap<String, Vec<ResourceBlock>>,
    /// Blocks that stay in the template when a stale manifest is applied: `want`, and that of earlier revisions.
    pub kept: BTreeMap<String, Vec<ResourceBlock>>,
}

/// Maximum blocks remembered per container. The first is never dropped, because in `from` it is the manifest's block.
const MAX_BLOCKS: usize = 16;

impl PolicyBlocks {
    /// The blocks for applying `values` to the template. `installed` comes from the policy of an earlier revision.
    /// Returns `None` if a container is not in the template.
    pub fn new(template: &TemplateResources, values: &ContainerResources, installed: Option<&Self>) -> Option<Self> {
        let mut out = Self::default();
        for (name, values) in values {
            let current = template.get(name)?;
            let want = current.with_values(values);
            let earlier = installed.and_then(|blocks| blocks.of_container(name)).filter(|(old_want, old_from, _)| {
                // If the user has since set other values, the earlier blocks no longer apply.
                *old_want == current || old_from.contains(current)
            });
            let (mut from, mut kept) = (vec![current.clone()], vec![want.clone()]);
            if let Some((old_want, old_from, old_kept)) = earlier {
                from = [old_from, &[old_want.clone(), current.clone()]].concat();
                kept = [old_kept, std::slice::from_ref(&want)].concat();
            }
            // A stale manifest does not remove keys that it lacks, so admission sees it merged with the live block.
            let merged = from.iter().flat_map(|stale| kept.iter().map(|live| stale.applied_over(live)));
            let merged = merged.collect::<Vec<_>>();
            from.extend(merged);
            let from = dedup_and_cap(from, Some(&want));
            // This container already has the values.
            if from.is_empty() {
                continue;
            }
            out.from.insert(name.clone(), from);
            out.kept.insert(name.clone(), dedup_and_cap(kept, None));
            out.want.insert(name.clone(), want);
        }
        Some(out)
    }

    /// These blocks with `want` set back to the template's current blocks, to withdraw a pending revision. `None`
    /// unless an earlier revision wrote the current block of every container.
    pub(crate) fn keeping_current(&self, template: &TemplateResources) -> Option<Self> {
        let mut out = self.clone();
        for (name, want) in &mut out.want {
            let current = template.get(name)?;
            let kept = out.kept.get_mut(name)?;
            kept.retain(|block| block != want);
            let from = out.from.get_mut(name)?;
            from.retain(|block| block != current);
            if !kept.contains(current) || from.is_empty() {
                return None;
            }
            want.clone_from(current);
        }
        Some(out)
    }

    /// The `want`, `from` and `kept` of one container.
    fn of_container(&self, name: &str) -> Option<(&ResourceBlock, &[ResourceBlock], &[ResourceBlock])> {
        Some((self.want.get(name)?, self.from.get(name)?, self.kept.get(name)?))
    }

    /// Each container's oldest replaceable block, normally the manifest's. A probe sends them to trigger the policy.
    pub(crate) fn originals(&self) -> BTreeMap<String, ResourceBlock> {
        self.from.iter().filter_map(|(name, from)| Some((name.clone(), from.first()?.clone()))).collect()
    }
}

/// Deduplicates in order and drops `except`. Beyond [`MAX_BLOCKS`], drops the oldest blocks other than the first.
fn dedup_and_cap(blocks: Vec<ResourceBlock>, except: Option<&ResourceBlock>) -> Vec<ResourceBlock> {
    let mut out = Vec::<ResourceBlock>::new();
    for block in blocks {
        if Some(&block) != except && !out.contains(&block) {
            out.push(block);
        }
    }
    while out.len() > MAX_BLOCKS {
        out.remove(1);
    }
    out
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::core::testing::containers;

    fn template(resources: &serde_json::Value) -> TemplateResources {
        let containers = json!([{"name": "app", "resources": resources}, {"name": "side", "resources": {}}]);
        TemplateResources::of(
            &json!({"metadata": {"uid": "u"}, "spec": {"template": {"spec": {"containers": containers}}}}),
        )
        .unwrap()
    }

    fn block(cpu: &str) -> ResourceBlock {
        serde_json::from_value(json!({"requests": {"cpu": cpu}})).unwrap()
    }

    fn app(values: &str) -> ContainerResources {
        containers(&[("app", values)])
    }

    #[test]
    fn the_first_revision_replaces_the_templates_block() {
        let got = PolicyBlocks::new(&template(&json!({"requests": {"cpu": "100m"}})), &app("requests.cpu=250m"), None)
            .unwrap();
        assert_eq!(got.want["app"], block("250m"));
        assert_eq!(got.from["app"], [block("100m")]);
        assert_eq!(got.kept["app"], [block("250m")]);
        assert_eq!(got.want.len(), 1);
    }

    #[test]
    fn a_key_that_the_template_lacks_stays_when_a_stale_manifest_is_applied() {
        let got = PolicyBlocks::new(
            &template(&json!({"requests": {"cpu": "100m"}})),
            &app("requests.cpu=1,limits.cpu=1"),
            None,
        );
        let merged = serde_json::from_value(json!({"requests": {"cpu": "100m"}, "limits": {"cpu": "1"}})).unwrap();
        assert_eq!(got.unwrap().from["app"], [block("100m"), merged]);
    }

    #[test]
    fn the_next_revision_replaces_and_keeps_the_earlier_ones() {
        let first =
            PolicyBlocks::new(&template(&json!({"requests": {"cpu": "1"}})), &app("requests.cpu=2"), None).unwrap();
        let updated = template(&json!({"requests": {"cpu": "2"}}));
        let second = PolicyBlocks::new(&updated, &app("requests.cpu=3"), Some(&first)).unwrap();
        assert_eq!(second.from["app"], [block("1"), block("2")]);
        assert_eq!(second.kept["app"], [block("2"), block("3")]);
        // Returning to an earlier revision: the current `want` is never in `from`.
        let updated = template(&json!({"requests": {"cpu": "3"}}));
        let third = PolicyBlocks::new(&updated, &app("requests.cpu=2"), Some(&second)).unwrap();
        assert_eq!((third.want["app"].clone(), &third.from["app"]), (block("2"), &vec![block("1"), block("3")]));
        // `second` is withdrawn before it reaches the template, so the values of `first` are kept.
        let updated = template(&json!({"requests": {"cpu": "2"}}));
        let keeping = second.keeping_current(&updated).unwrap();
        assert_eq!(
            (&keeping.want["app"], &keeping.from["app"], &keeping.kept["app"]),
            (&block("2"), &vec![block("1")], &vec![block("2")])
        );
        // No revision precedes `first`, so withdrawing it leaves nothing to keep.
        assert_eq!(first.keeping_current(&template(&json!({"requests": {"cpu": "1"}}))), None);
        // The user set other values in between, which resets the history.
        let overridden = template(&json!({"requests": {"cpu": "9"}}));
        assert_eq!(
            PolicyBlocks::new(&overridden, &app("requests.cpu=2"), Some(&second)).unwrap().from["app"],
            [block("9")]
        );
    }

    #[test]
    fn a_missing_container_yields_no_blocks() {
        assert_eq!(PolicyBlocks::new(&template(&json!({})), &containers(&[("web", "requests.cpu=1")]), None), None);
    }
}
