//! Outputs that differ from one render in a few fields. Only the fields are kept, so that hundreds of predictions for a
//! large kustomization take little more memory than its render.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use serde_json::Value;

use super::Output;
use crate::manifest::path::Segment;
use crate::repository::json;

/// The requests and limits that edits change.
pub(crate) type Effect = BTreeMap<Field, Value>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Field {
    /// The position of the object in the render.
    pub object: usize,
    pub path: Arc<[Segment]>,
}

/// How an output was derived from a render.
#[derive(Clone, Debug)]
pub(super) struct Variant {
    base: Arc<Output>,
    effect: Arc<Effect>,
}

impl Output {
    /// The positions of the objects that may differ in `other`. Two variants of one render need few comparisons.
    pub(crate) fn may_differ_at(&self, other: &Self) -> BTreeSet<usize> {
        match self.variant.as_ref().zip(other.variant.as_ref()) {
            Some((own, other)) if Arc::ptr_eq(&own.base, &other.base) => differing_objects(&own.effect, &other.effect),
            _ => (0..self.objects.len()).collect(),
        }
    }
}

fn differing_objects(left: &Effect, right: &Effect) -> BTreeSet<usize> {
    let mut left = left.iter().peekable();
    let mut right = right.iter().peekable();
    let mut objects = BTreeSet::new();
    loop {
        let only_in_one = match (left.peek(), right.peek()) {
            (Some(one), Some(other)) if one == other => left.next().and(right.next()).and(None),
            (Some((one, _)), Some((other, _))) if one < other => left.next(),
            (_, Some(_)) => right.next(),
            (Some(_), None) => left.next(),
            (None, None) => return objects,
        };
        objects.extend(only_in_one.map(|(field, _)| field.object));
    }
}

#[derive(Debug)]
pub(crate) struct Variants {
    base: Arc<Output>,
    /// One for each variant that is in use at the same time.
    copies: Mutex<Vec<WorkingCopy>>,
}

#[derive(Debug)]
struct WorkingCopy {
    effect: Arc<Effect>,
    output: Arc<Output>,
}

impl Variants {
    pub(crate) fn of(base: Arc<Output>) -> Self {
        Self { base, copies: Mutex::default() }
    }

    /// Reuses a pooled copy with no other `Arc` reference, and rewrites only the objects that differ.
    pub(crate) fn with(&self, effect: &Arc<Effect>) -> Arc<Output> {
        let mut copies = self.copies.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(copy) = copies.iter().find(|copy| Arc::ptr_eq(&copy.effect, effect)) {
            return copy.output.clone();
        }

        let unused = copies.iter().position(|copy| Arc::strong_count(&copy.output) == 1);
        let WorkingCopy { effect: earlier, mut output } = match unused {
            Some(index) => copies.remove(index),
            None => WorkingCopy { effect: Arc::default(), output: self.base.clone() },
        };
        let Output { objects, variant, .. } = Arc::make_mut(&mut output);
        for object in differing_objects(&earlier, effect) {
            objects[object].clone_from(&self.base.objects[object]);
            let from_here = effect.range(Field { object, path: Arc::default() }..);
            for (field, value) in from_here.take_while(|(field, _)| field.object == object) {
                json::set(&mut objects[object], &field.path, value.clone());
            }
        }
        *variant = Some(Variant { base: self.base.clone(), effect: effect.clone() });

        copies.push(WorkingCopy { effect: effect.clone(), output: output.clone() });
        output
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn cpu_of(object: usize) -> Arc<Effect> {
        Arc::new([(Field { object, path: [json::key("cpu")].into() }, json!(2))].into())
    }

    #[test]
    fn a_copy_is_reused_once_nobody_holds_it() {
        let variants = Variants::of(Arc::new(Output::complete(vec![json!({}); 3])));
        let held = variants.with(&cpu_of(0));
        variants.with(&cpu_of(1));

        assert_eq!(variants.with(&cpu_of(2)).objects, [json!({}), json!({}), json!({"cpu": 2})]);
        assert_eq!(held.objects, [json!({"cpu": 2}), json!({}), json!({})]);
        assert_eq!(variants.copies.lock().unwrap().len(), 2);
    }

    #[test]
    fn only_variants_of_one_render_skip_objects() {
        let [variants, others] = [(); 2].map(|()| Variants::of(Arc::new(Output::complete(vec![json!({}); 3]))));
        let first = variants.with(&cpu_of(0));
        let mut effect = Effect::clone(&cpu_of(0));
        effect.extend(Effect::clone(&cpu_of(2)));

        assert_eq!(first.may_differ_at(&variants.with(&Arc::new(effect.clone()))), [2].into());
        for amount in effect.values_mut() {
            *amount = json!(3);
        }
        assert_eq!(first.may_differ_at(&variants.with(&Arc::new(effect))), [0, 2].into());
        assert_eq!(first.may_differ_at(&others.with(&cpu_of(0))), [0, 1, 2].into());
    }
}
