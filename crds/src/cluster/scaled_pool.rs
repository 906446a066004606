//! The pool that the scale subresource changes, and the declared sizes of pools.
//!
//! The subresource cannot point into a list, so it has the field `spec.replicas`. If the scaled pool has
//! `replicas` too, the field that has changed counts. The annotation [`SCALED`] shows which one that is.

use kube::ResourceExt;

use super::{KVCluster, Pool};
use crate::annotations::SCALED;

/// The size of a scaled pool for which none was ever declared.
const DEFAULT_REPLICAS: i32 = 3;

impl KVCluster {
    /// The pool that the scale subresource changes. None: there are several, and none is named.
    pub fn scaled_pool(&self) -> Option<&Pool> {
        match (&self.spec.scaled_pool, self.spec.pools.as_slice()) {
            (Some(name), pools) => pools.iter().find(|pool| pool.name == *name),
            (None, [only]) => Some(only),
            (None, _) => None,
        }
    }

    /// The declared number of nodes of a pool.
    pub fn replicas_of(&self, pool: &Pool) -> i32 {
        if self.scaled_pool().is_none_or(|scaled| scaled.name != pool.name) {
            return pool.replicas.unwrap_or(DEFAULT_REPLICAS);
        }
        let record = self.annotations().get(SCALED);
        let recorded =
            record.and_then(|record| record.strip_prefix(&pool.name)?.strip_prefix('=')?.parse().ok());
        // If the record is that of another pool, so is the number in `spec.replicas`.
        let changed = pool.replicas.filter(|own| record.is_some() && recorded != Some(*own));
        changed.or(self.spec.replicas).or(pool.replicas).or(recorded).unwrap_or(DEFAULT_REPLICAS)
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
    fn the_field_that_has_changed_decides_the_size() {
        for (case, own, scale, record, expected) in [
            ("nothing is declared", None, None, None, 3),
            ("a new cluster", Some(5), None, None, 5),
            ("scaled before the first reconcile", Some(5), Some(6), None, 6),
            ("scaled", Some(5), Some(6), Some("a=5"), 6),
            ("scaled without a size in the pool", None, Some(6), Some("a=5"), 6),
            ("the pool was changed", Some(4), Some(5), Some("a=5"), 4),
            ("both were changed", Some(4), Some(6), Some("a=5"), 4),
            ("the size was removed from the manifest", None, None, Some("a=5"), 5),
            ("another pool was scaled before", Some(5), Some(6), Some("ab=5"), 5),
        ] {
            let pool = Pool { replicas: own, ..Pool::new("a", 0) };
            let mut cluster = KVCluster::new("kv", KVClusterSpec::of_pools(vec![pool.clone()]));
            cluster.spec.replicas = scale;
            cluster.annotations_mut().extend(record.map(|record| (SCALED.to_owned(), record.to_owned())));
            assert_eq!(cluster.replicas_of(&pool), expected, "{case}");
        }
    }

    #[test]
    fn of_several_pools_only_the_named_one_is_scaled() {
        let pools = vec![Pool::new("a", 2), Pool::new("b", 4)];
        let mut cluster = KVCluster::new("kv", KVClusterSpec::of_pools(pools.clone()));
        cluster.spec.replicas = Some(7);
        assert_eq!(cluster.nodes(), 6);
        cluster.spec.scaled_pool = Some("b".to_owned());
        assert_eq!([cluster.replicas_of(&pools[0]), cluster.replicas_of(&pools[1])], [2, 7]);
    }
}
