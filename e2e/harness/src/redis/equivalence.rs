//! Decides whether two different replies are both right.

use super::generator::ReplyComparison;
use super::reply::Reply;

/// The tolerated difference between two TTLs, because the servers do not receive a command at the
/// same time.
const TOLERANCE_MILLISECONDS: u64 = 5_000;
/// The errors of Redis to which Trilith adds the command or the setting.
const DETAILED_ERRORS: [&str; 3] = [
    "Unknown Redis command called from script",
    "bit offset is not an integer or out of range",
    "string exceeds maximum allowed size (proto-max-bulk-len)",
];

/// Whether the replies match, as far as their command determines them.
pub fn are_equivalent(comparison: ReplyComparison, redis: &Reply, ours: &Reply) -> bool {
    // Zero and negative replies are not TTLs and must be identical.
    let are_close = |tolerance: u64| {
        matches!((redis, ours), (Reply::Integer(redis @ 1..), Reply::Integer(ours @ 1..))
            if redis.abs_diff(*ours) <= tolerance)
    };
    is_equal_or_more_detailed(redis, ours)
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

/// Whether the replies differ at most by what follows one of [`DETAILED_ERRORS`].
fn is_equal_or_more_detailed(redis: &Reply, ours: &Reply) -> bool {
    match (redis, ours) {
        _ if redis == ours => true,
        (Reply::Error(redis), Reply::Error(ours)) => has_details(redis, ours, |redis, ours| redis == ours),
        // A script has encoded the error. MessagePack has its length before it.
        (Reply::Bulk(Some(redis)), Reply::Bulk(Some(ours))) => {
            has_details(&String::from_utf8_lossy(redis), &String::from_utf8_lossy(ours), |_, _| true)
        }
        (Reply::Array(Some(redis)), Reply::Array(Some(ours))) => {
            redis.len() == ours.len()
                && redis.iter().zip(ours).all(|(redis, ours)| is_equal_or_more_detailed(redis, ours))
        }
        _ => false,
    }
}

fn has_details(redis: &str, ours: &str, do_prefixes_match: fn(&str, &str) -> bool) -> bool {
    let mut parts =
        DETAILED_ERRORS.iter().filter_map(|error| redis.split_once(error).zip(ours.split_once(error)));
    parts.any(|(redis, ours)| do_prefixes_match(redis.0, ours.0) && ours.1.ends_with(redis.1))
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
    fn only_the_listed_errors_may_have_details() {
        let agree = |redis: &str, ours: &str| {
            are_equivalent(ReplyComparison::Bytes, &Reply::Error(redis.into()), &Reply::Error(ours.into()))
        };
        let [error, other, _] = DETAILED_ERRORS;
        assert!(agree(&format!("ERR {error} line 1"), &format!("ERR {error} (GETT) line 1")));
        assert!(!agree(&format!("ERR {error} line 1"), &format!("ERR {error} (GETT) line 2")));
        assert!(!agree(&format!("ERR {error}"), &format!("OOM {error}")));
        assert!(!agree(error, other));
        assert!(!agree("ERR syntax error", "ERR syntax error: details"));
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
