//! Random worlds: everything that can happen to a run and around it, at random moments, held against the laws of
//! `laws.rs`. How to play more of them, or one: CONTRIBUTING.md.

#[cfg(test)]
#[path = "../it/dice.rs"]
mod dice;
#[cfg(test)]
mod invariants;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod shrink;
#[cfg(test)]
mod faults;
#[cfg(test)]
mod environment;
#[cfg(test)]
mod verdict;
#[cfg(test)]
mod checker;
#[cfg(test)]
mod scenario;

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicU64, Ordering};

    use crate::invariants::Law;
    use crate::shrink::{shrink, tell};
    use crate::verdict::trial;
    use crate::scenario::World;

    const WORLDS: u64 = 500;
    const KEPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/simulator/regressions");

    fn setting(name: &str) -> Option<u64> {
        std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
    }

    /// The seeds in which a law was broken, by law.
    fn play_all(first: u64, count: u64) -> BTreeMap<Law, Vec<u64>> {
        let (next, found) = (AtomicU64::new(first), Mutex::new(BTreeMap::<Law, Vec<u64>>::new()));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        std::thread::scope(|scope| {
            for _ in 0..cores {
                scope.spawn(|| {
                    while let Some(seed) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|s| *s < first + count) {
                        let laws =
                            trial(&World::of(seed)).broken.iter().map(|broken| broken.law).collect::<BTreeSet<_>>();
                        for law in laws {
                            found.lock().unwrap().entry(law).or_default().push(seed);
                        }
                    }
                });
            }
        });
        let mut found = found.into_inner().unwrap();
        for seeds in found.values_mut() {
            seeds.sort_unstable();
        }
        found
    }

    #[test]
    fn every_law_holds_in_every_world() {
        if let Some(seed) = setting("WORLD") {
            let world = World::of(seed);
            let trial = trial(&world);
            println!("{world}");
            for (at, line) in &trial.story {
                println!("  {:7.2} s  {line}", at.as_secs_f64());
            }
            assert!(trial.broken.is_empty(), "seed {seed}: {:#?}", trial.broken);
            return;
        }
        let (first, count) = (setting("FIRST_WORLD").unwrap_or(1), setting("WORLDS").unwrap_or(WORLDS));
        let begun = std::time::Instant::now();
        let found = play_all(first, count);
        let broken = found.values().flatten().collect::<BTreeSet<_>>().len();
        for (law, seeds) in &found {
            println!("{} worlds: {}: {seeds:?}", seeds.len(), law.words());
        }
        // One story for each law, or as many as are wanted, reduced.
        let stories = setting("STORIES").and_then(|n| usize::try_from(n).ok()).unwrap_or(1);
        for (law, seed) in found.iter().flat_map(|(law, seeds)| seeds.iter().take(stories).map(move |seed| (law, seed)))
        {
            let small = shrink(&World::of(*seed), *law);
            println!("\n{}", tell(&small, &trial(&small), *law));
            println!("to keep it as a test, write this to tests/simulator/regressions/NAME.json:");
            println!("{}", serde_json::to_string(&small).unwrap());
        }
        println!("{count} worlds from seed {first} on in {:.1?}, laws broken in {broken}", begun.elapsed());
        assert_eq!(broken, 0, "laws were broken");
    }

    /// Worlds in which a law was broken once, each reduced to what it took.
    #[test]
    fn no_law_is_broken_again() {
        let mut files = std::fs::read_dir(KEPT).unwrap().map(|file| file.unwrap().path()).collect::<Vec<_>>();
        files.sort();
        assert!(!files.is_empty());
        for file in files {
            // A world has words of its program's life.
            let text: &'static str = Box::leak(std::fs::read_to_string(&file).unwrap().into_boxed_str());
            let world = serde_json::from_str::<World>(text).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
            let broken = trial(&world).broken;
            assert!(broken.is_empty(), "{}: {broken:#?}\n{world}", file.display());
        }
    }

    #[test]
    fn the_same_seed_tells_the_same_story_twice() {
        for seed in 1..=20 {
            let world = World::of(seed);
            assert_eq!(trial(&world), trial(&world), "seed {seed}");
        }
    }
}
