//! A seeded random number generator for reproducible fault injection.

#[derive(Debug)]
pub struct SeededRng(pub u64);

impl SeededRng {
    /// A number in `0..bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        // Knuth's LCG. Only its high bits are well distributed.
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }

    /// One of `choices`, which must not be empty.
    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[usize::try_from(self.below(choices.len() as u64)).expect("below the length")]
    }
}
