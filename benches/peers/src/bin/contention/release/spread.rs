//! The median of the rounds' results, and how far they scatter.

pub struct Spread {
    pub median: f64,
    pub quartiles: [f64; 2],
    /// The 95 % confidence interval of the median. With fewer than six values it is their range,
    /// and the confidence is lower.
    pub interval: [f64; 2],
}

impl Spread {
    pub fn of(mut values: Vec<f64>) -> Self {
        values.sort_by(f64::total_cmp);
        let count = values.len();
        let without = |outer: usize| [values[outer], values[count - 1 - outer]];
        // The number of values below the true median is binomial, whatever their distribution. Its
        // standard deviation is half of the count's root.
        let outer = ((count - 1) as f64 - 1.96 * (count as f64).sqrt()) / 2.0;
        let (quartiles, interval) = (without(count / 4), without(outer.max(0.0) as usize));
        Self { median: median(values), quartiles, interval }
    }
}

pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_has_the_ranks_of_the_sign_test() {
        for (count, ranks) in [(1, [1.0, 1.0]), (36, [12.0, 25.0]), (100, [40.0, 61.0])] {
            let spread = Spread::of((1..=count).rev().map(f64::from).collect());
            assert_eq!((spread.median, spread.interval), (f64::from(count + 1) / 2.0, ranks));
        }
    }
}
