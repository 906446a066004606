//! The declared sizes of pools.
//!
//! The scale subresource cannot point into a list, so it has the field `spec.replicas`. A pool takes its size
//! either from that field or from its own, and never from both.

use super::{KVCluster, Pool};

impl KVCluster {
    /// The pools that share `spec.replicas`.
    pub fn scaled_pools(&self) -> impl Iterator<Item = &Pool> {
        self.spec.pools.iter().filter(|pool| pool.replicas.is_none())
    }

    /// The declared number of nodes of a pool. A remainder goes to the first names, so the order of the list has
    /// no effect.
    pub fn replicas_of(&self, pool: &Pool) -> i32 {
        pool.replicas.unwrap_or_else(|| {
            let count = |pools: usize| i32::try_from(pools).unwrap_or(i32::MAX);
            let sharing = count(self.scaled_pools().count()).max(1);
            let earlier = count(self.scaled_pools().filter(|other| other.name < pool.name).count());
            self.spec.replicas / sharing + i32::from(earlier < self.spec.replicas % sharing)
        })
    }

    /// The declared number of nodes of all pools.
    pub fn nodes(&self) -> i32 {
        self.spec.pools.iter().map(|pool| self.replicas_of(pool)).fold(0, i32::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KVClusterSpec;

    #[test]
    fn pools_without_a_size_share_that_of_the_cluster() {
        let shared = |name| Pool { replicas: None, ..Pool::new(name, 0) };
        let pools = vec![shared("c"), Pool::new("own", 4), shared("a"), shared("b")];
        let mut cluster = KVCluster::new("kv", KVClusterSpec::of_pools(pools));
        for (replicas, expected) in
            [(3, [1, 4, 1, 1]), (7, [2, 4, 3, 2]), (8, [2, 4, 3, 3]), (0, [0, 4, 0, 0])]
        {
            cluster.spec.replicas = replicas;
            let sizes: Vec<i32> = cluster.spec.pools.iter().map(|pool| cluster.replicas_of(pool)).collect();
            assert_eq!(sizes, expected);
            assert_eq!(cluster.nodes(), replicas + 4);
        }
    }
}
