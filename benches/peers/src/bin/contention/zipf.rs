//! The choice of keys by Zipf's law: the weight of a key is a negative power of its rank.

use quorlock::testing::random::Random;

/// With 60 keys, this keeps the first key busy for about 60 % of the time. From 0.9, that key is
/// saturated, and the p99 wait only repeats what the saturated loads measure.
pub const EXPONENT: f64 = 0.7;
/// The weight of the first key, which is large enough that rounding the others does not matter.
const SCALE: f64 = 1e12;

pub struct Zipf {
    /// For each key, the sum of its weight and those of the keys before it.
    sums: Vec<u64>,
}

impl Zipf {
    pub fn new(keys: usize) -> Self {
        let sums = (1..=keys).scan(0, |sum, rank| {
            *sum += (SCALE / (rank as f64).powf(EXPONENT)) as u64;
            Some(*sum)
        });
        Self { sums: sums.collect() }
    }

    /// Returns the index of a key. Leaves `random` unchanged if there is no choice.
    pub fn draw(&self, random: &mut Random) -> usize {
        let [_, .., total] = self.sums[..] else { return 0 };
        let point = random.below(total);
        self.sums.partition_point(|&sum| sum <= point)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequency_falls_with_rank() {
        let (zipf, mut random, mut counts) = (Zipf::new(3), Random(0), [0_u32; 3]);
        for _ in 0..10_000 {
            counts[zipf.draw(&mut random)] += 1;
        }
        // The weights are 1, 0.616 and 0.463.
        for (count, expected) in counts.into_iter().zip([4810, 2961, 2229]) {
            assert!(count.abs_diff(expected) < 200, "{counts:?}");
        }
    }
}
