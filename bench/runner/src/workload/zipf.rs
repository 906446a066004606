//! The distribution of keys in YCSB.

/// The default skew of YCSB. About two thirds of all requests go to 1 % of a million keys.
const ZIPF_THETA: f64 = 0.99;

/// Zipf-distributed ranks, by the method of Gray et al. ("Quickly generating billion-record
/// synthetic databases"): one pass over the ranks at construction, constant time per draw.
#[derive(Debug, Clone)]
pub struct Zipf {
    count: f64,
    alpha: f64,
    zeta: f64,
    eta: f64,
}

impl Zipf {
    pub fn new(count: u64) -> Self {
        let zeta: f64 = (1..=count).map(|rank| (rank as f64).powf(-ZIPF_THETA)).sum();
        let zeta_two = 1.0 + 2f64.powf(-ZIPF_THETA);
        let count = count as f64;
        Self {
            count,
            alpha: 1.0 / (1.0 - ZIPF_THETA),
            zeta,
            eta: (1.0 - (2.0 / count).powf(1.0 - ZIPF_THETA)) / (1.0 - zeta_two / zeta),
        }
    }

    /// Maps a uniform draw from `[0, 1)` to a rank, from 0.
    pub fn rank(&self, uniform: f64) -> u64 {
        let scaled = uniform * self.zeta;
        if scaled < 1.0 {
            0
        } else if scaled < 1.0 + 0.5f64.powf(ZIPF_THETA) {
            1
        } else {
            let rank = self.count * (self.eta * uniform - self.eta + 1.0).powf(self.alpha);
            (rank as u64).min(self.count as u64 - 1)
        }
    }
}

/// Spreads neighbouring ranks over the key space (the finaliser of `SplitMix64`).
pub fn scatter(rank: u64) -> u64 {
    let mut mixed = rank.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;

    #[test]
    fn zipf_follows_its_law() {
        let zipf = Zipf::new(1_000);
        let mut random = SmallRng::seed_from_u64(7);
        let mut times = vec![0u64; 1_000];
        for _ in 0..1_000_000 {
            let rank = zipf.rank(random.random()) as usize;
            times[rank] += 1;
        }
        // Rank r is drawn in proportion to 1/(r+1)^theta. The method is exact for the first
        // two ranks and an approximation after them.
        let expected = |rank: usize| 1e6 / ((rank + 1) as f64).powf(ZIPF_THETA) / zipf.zeta;
        for (rank, tolerance) in [(0, 0.02), (1, 0.02), (9, 0.2), (99, 0.2)] {
            let ratio = times[rank] as f64 / expected(rank);
            assert!((ratio - 1.0).abs() < tolerance, "rank {rank}: {ratio}");
        }
    }
}
