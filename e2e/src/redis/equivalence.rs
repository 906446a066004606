//! Decides whether two different replies are both right.

use super::generator::ReplyComparison;
use super::reply::Reply;

/// The tolerated difference between two TTLs, because the servers do not receive a command at the
/// same time.
const TOLERANCE_MILLISECONDS: u64 = 5_000;

/// Whether the replies match, as far as their command determines them.
pub fn are_equivalent(comparison: ReplyComparison, redis: &Reply, ours: &Reply) -> bool {
    // Zero and negative replies are not TTLs and must be identical.
    let are_close = |tolerance: u64| {
        matches!((redis, ours), (Reply::Integer(redis @ 1..), Reply::Integer(ours @ 1..))
            if redis.abs_diff(*ours) <= tolerance)
    };
    redis == ours
        || match comparison {
            ReplyComparison::Bytes => false,
            ReplyComparison::Seconds => are_close(TOLERANCE_MILLISECONDS / 1_000),
            ReplyComparison::Milliseconds => are_close(TOLERANCE_MILLISECONDS),
            ReplyComparison::Unordered => sorted(redis, 1) == sorted(ours, 1),
            ReplyComparison::UnorderedPairs => sorted(redis, 2) == sorted(ours, 2),
            ReplyComparison::Shape => shape(redis) == shape(ours),
            ReplyComparison::AnyNull => (redis, ours) == (&Reply::Bulk(None), &Reply::Array(None)),
            ReplyComparison::Strings => without_integers(redis) == without_integers(ours),
        }
}

/// Sorts the innermost arrays, in groups of this many elements.
fn sorted(reply: &Reply, group_length: usize) -> Reply {
    with_items(reply, |items| {
        if items.iter().any(|item| matches!(item, Reply::Array(_) | Reply::Aggregate(..))) {
            return items.iter().map(|item| sorted(item, group_length)).collect();
        }
        let mut groups: Vec<_> = items.chunks(group_length).collect();
        groups.sort();
        groups.concat()
    })
}

/// Empties all bulk strings and scalars of RESP3.
fn shape(reply: &Reply) -> Reply {
    match reply {
        Reply::Bulk(Some(_)) => Reply::Bulk(Some(Vec::new())),
        Reply::Scalar(kind, _) => Reply::Scalar(*kind, String::new()),
        _ => with_items(reply, |items| items.iter().map(shape).collect()),
    }
}

fn without_integers(reply: &Reply) -> Reply {
    match reply {
        Reply::Integer(_) => Reply::Integer(0),
        _ => with_items(reply, |items| items.iter().map(without_integers).collect()),
    }
}

fn with_items(reply: &Reply, change: impl Fn(&[Reply]) -> Vec<Reply>) -> Reply {
    match reply {
        Reply::Array(Some(items)) => Reply::Array(Some(change(items))),
        Reply::Aggregate(kind, items) => Reply::Aggregate(*kind, change(items)),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines of a reply are separated by spaces.
    fn agree(comparison: ReplyComparison, redis: &str, ours: &str) -> bool {
        let parse = |lines: &str| Reply::parse(format!("{lines} ").replace(' ', "\r\n").as_bytes());
        are_equivalent(comparison, &parse(redis).unwrap().unwrap().0, &parse(ours).unwrap().unwrap().0)
    }

    #[test]
    fn only_ttls_are_compared_with_tolerance() {
        assert!(agree(ReplyComparison::Seconds, ":1000", ":1005"));
        assert!(!agree(ReplyComparison::Seconds, ":1000", ":1006"));
        assert!(agree(ReplyComparison::Milliseconds, ":1000", ":6000"));
        assert!(!agree(ReplyComparison::Milliseconds, ":1", ":-1"));
        assert!(!agree(ReplyComparison::Seconds, ":-1", ":-2"));
        assert!(!agree(ReplyComparison::Bytes, ":1", ":2"));
    }

    #[test]
    fn an_unspecified_order_is_ignored() {
        assert!(agree(ReplyComparison::Unordered, "~2 :1 :2", "~2 :2 :1"));
        assert!(!agree(ReplyComparison::Unordered, "~2 :1 :2", "*2 :2 :1"));
        assert!(agree(ReplyComparison::Unordered, "*2 :0 *2 :1 :2", "*2 :0 *2 :2 :1"));
        assert!(agree(ReplyComparison::UnorderedPairs, "%2 :1 :2 :3 :4", "%2 :3 :4 :1 :2"));
        assert!(!agree(ReplyComparison::UnorderedPairs, "%2 :1 :2 :3 :4", "%2 :1 :4 :3 :2"));
    }

    #[test]
    fn random_replies_have_the_same_shape() {
        assert!(agree(ReplyComparison::Shape, "*2 $1 a ,1", "*2 $2 bc ,2.5"));
        assert!(!agree(ReplyComparison::Shape, "*1 $1 a", "*2 $1 a $1 a"));
        assert!(!agree(ReplyComparison::Shape, "$1 a", "$-1"));
    }
}
