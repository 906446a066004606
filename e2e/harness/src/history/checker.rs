//! Checks whether the reads of one key are consistent with the attempted writes.

use std::collections::{BTreeSet, HashMap};
use std::fmt;

use trilith_client::Condition;

use super::{Attempt, KeyHistory, Outcome, Read, Write};

/// A contradiction in the history of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub key: String,
    pub description: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.key, self.description)
    }
}

/// The acknowledged writes of a key, ordered by start, to find quickly whether one of them lies
/// between two times.
struct AcknowledgedWrites {
    began: Vec<u64>,
    /// The earliest end of this write and all that began later.
    earliest_end: Vec<u64>,
}

impl AcknowledgedWrites {
    fn new(attempts: &[Attempt]) -> Self {
        let done = attempts.iter().filter(|attempt| matches!(attempt.outcome, Outcome::Acknowledged(_)));
        let mut times: Vec<_> =
            done.map(|attempt| (attempt.began, attempt.ended.unwrap_or(u64::MAX))).collect();
        times.sort_unstable();
        let mut earliest_end: Vec<u64> = times.iter().map(|(_, ended)| *ended).collect();
        let mut earliest = u64::MAX;
        for end in earliest_end.iter_mut().rev() {
            earliest = earliest.min(*end);
            *end = earliest;
        }
        Self { began: times.into_iter().map(|(began, _)| began).collect(), earliest_end }
    }

    /// Whether a write began after the first time and ended before the second.
    fn any_between(&self, after: u64, before: u64) -> bool {
        let first = self.began.partition_point(|began| *began <= after);
        self.earliest_end.get(first).is_some_and(|end| *end < before)
    }
}

/// The highest version known at each point in time.
struct KnownVersions(Vec<(u64, u64)>);

impl KnownVersions {
    fn new(times: impl Iterator<Item = (u64, u64)>) -> Self {
        let mut times: Vec<_> = times.collect();
        times.sort_unstable();
        let mut highest = 0;
        for (_, version) in &mut times {
            highest = highest.max(*version);
            *version = highest;
        }
        Self(times)
    }

    /// The highest version that was known before a time.
    fn before(&self, time: u64) -> Option<u64> {
        let count = self.0.partition_point(|(known, _)| *known < time);
        count.checked_sub(1).and_then(|last| self.0.get(last)).map(|(_, version)| *version)
    }
}

/// An observation: at some time between `began` and `ended` the key had this version, or did not
/// exist.
struct Observation {
    began: u64,
    ended: u64,
    version: Option<u64>,
}

impl Observation {
    /// All observations, including those implied by the conditions of acknowledged writes.
    fn all(history: &KeyHistory) -> Vec<Self> {
        let seen = history.reads.iter().map(|seen| Self {
            began: seen.began,
            ended: seen.ended,
            version: seen.item.as_ref().map(|(_, version)| *version),
        });
        let by_writes = history.attempts.iter().filter_map(|attempt| {
            let version = match (&attempt.write, attempt.outcome) {
                (Write::Put(_, Some(Condition::Version(version))), Outcome::Acknowledged(_)) => {
                    Some(*version)
                }
                (Write::Put(_, Some(Condition::Absent)), Outcome::Acknowledged(_)) => None,
                _ => return None,
            };
            Some(Self { began: attempt.began, ended: attempt.ended?, version })
        });
        seen.chain(by_writes).collect()
    }
}

/// All contradictions in the history of a key.
pub(super) fn check(key: &str, history: &KeyHistory) -> Vec<Violation> {
    let acknowledged = AcknowledgedWrites::new(&history.attempts);
    let mut puts = HashMap::new();
    let mut deletes = Vec::new();
    for attempt in &history.attempts {
        match &attempt.write {
            Write::Put(value, _) => {
                puts.insert(value.as_str(), attempt);
            }
            Write::Delete => deletes.push(attempt),
        }
    }
    // The version of each value that was read.
    let mut versions_read = HashMap::new();
    let invalid_reads = history.reads.iter().filter_map(|seen| {
        let (value, version) = seen.item.as_ref()?;
        let Some(put) = puts.get(value.as_str()) else {
            return Some(format!("{value:?} was read, but never written"));
        };
        let twice = || match *versions_read.entry(value.as_str()).or_insert(*version) {
            before if before != *version => Some(format!("which was also read as version {before}")),
            _ => None,
        };
        contradiction(put, (seen.began, seen.ended), &acknowledged)
            .or_else(|| wrong_version(put, *version))
            .or_else(twice)
            .map(|why| format!("{value:?} (version {version}) was read, {why}: {put:?} {seen:?}"))
    });
    let mut violations: Vec<_> = invalid_reads.collect();
    let mut observations = Observation::all(history);
    for Read { began, ended, item: value } in &history.values {
        let Some(put) = puts.get(value.as_str()) else {
            violations.push(format!("{value:?} was read, but never written"));
            continue;
        };
        let why = contradiction(put, (*began, *ended), &acknowledged);
        violations.extend(why.map(|why| format!("{value:?} was read at {began}, {why}: {put:?}")));
        let version = match put.outcome {
            Outcome::Acknowledged(Some(version)) => Some(version),
            _ => versions_read.get(value.as_str()).copied(),
        };
        if version.is_some() {
            observations.push(Observation { began: *began, ended: *ended, version });
        }
    }
    let lost =
        observations.iter().filter(|observation| observation.version.is_none()).filter_map(|observation| {
            let began = observation.began;
            let ended = observation.ended;
            let never = !acknowledged.any_between(0, began);
            let deleted =
                deletes.iter().any(|delete| contradiction(delete, (began, ended), &acknowledged).is_none());
            (!never && !deleted).then(|| {
                format!("an acknowledged write is lost: the key did not exist from {began} to {ended}")
            })
        });
    violations.extend(lost);
    violations.extend(check_versions(&history.attempts));
    violations.extend(check_conditions(&history.attempts, &versions_read));
    violations.extend(check_monotonic(&history.attempts, &observations));
    violations.into_iter().map(|what| Violation { key: key.to_owned(), description: what }).collect()
}

/// Why an attempt cannot explain what was read between two times; `None` if it can.
fn contradiction(
    attempt: &Attempt,
    (began, ended): (u64, u64),
    acknowledged: &AcknowledgedWrites,
) -> Option<String> {
    match attempt.outcome {
        Outcome::NotApplied => Some("although the write was not applied".to_owned()),
        _ if attempt.began > ended => Some("before the write began".to_owned()),
        Outcome::Unknown => None,
        Outcome::Acknowledged(_) => acknowledged
            .any_between(attempt.ended.unwrap_or(u64::MAX), began)
            .then(|| "after a later acknowledged write had replaced it".to_owned()),
    }
}

fn wrong_version(put: &Attempt, version: u64) -> Option<String> {
    match put.outcome {
        Outcome::Acknowledged(Some(acknowledged)) if acknowledged != version => {
            Some(format!("although its writer received version {acknowledged}"))
        }
        _ => None,
    }
}

/// Versions must increase in the order in which writes were acknowledged.
fn check_versions(attempts: &[Attempt]) -> Option<String> {
    let mut made: Vec<_> = attempts
        .iter()
        .filter_map(|attempt| match attempt.outcome {
            Outcome::Acknowledged(Some(version)) => Some((version, attempt)),
            _ => None,
        })
        .collect();
    made.sort_unstable_by_key(|(version, _)| *version);
    let mut latest_begin = 0;
    let mut before: Option<u64> = None;
    for (version, attempt) in made {
        if before == Some(version) {
            return Some(format!("version {version} was assigned twice, the second time to {attempt:?}"));
        }
        if attempt.ended.is_some_and(|ended| ended < latest_begin) {
            return Some(format!("{attempt:?} ended before a write with a lower version began"));
        }
        before = Some(version);
        latest_begin = latest_begin.max(attempt.began);
    }
    None
}

/// Reads must not go back in time: what was acknowledged or read before a read began may be
/// replaced in it, but not undone. A key that was found deleted must not reappear with an old
/// version.
fn check_monotonic(attempts: &[Attempt], observations: &[Observation]) -> Option<String> {
    let acknowledged = attempts.iter().filter_map(|attempt| match attempt.outcome {
        Outcome::Acknowledged(Some(version)) => Some((attempt.ended?, version)),
        _ => None,
    });
    let read = observations.iter().filter_map(|observation| Some((observation.ended, observation.version?)));
    let mut known: Vec<_> = acknowledged.chain(read).collect();
    let so_far = KnownVersions::new(known.iter().copied());
    let absent = observations
        .iter()
        .filter(|observation| observation.version.is_none())
        .map(|observation| (observation.began, observation.ended));
    let deleted = attempts.iter().filter_map(|attempt| match (&attempt.write, attempt.outcome) {
        (Write::Delete, Outcome::Acknowledged(_)) => Some((attempt.began, attempt.ended?)),
        _ => None,
    });
    known.extend(absent.chain(deleted).filter_map(|(began, ended)| Some((ended, so_far.before(began)? + 1))));
    let known = KnownVersions::new(known.into_iter());
    let late = attempts.iter().find_map(|attempt| match attempt.outcome {
        Outcome::Acknowledged(Some(version)) if so_far.before(attempt.began) >= Some(version) => {
            Some(format!("a higher version existed before the write began: {attempt:?}"))
        }
        _ => None,
    });
    late.or_else(|| {
        observations.iter().find_map(|observation| {
            let version = observation.version?;
            let began = observation.began;
            let least = known.before(began).filter(|least| version < *least)?;
            Some(format!(
                "stale read: version {version} was read after {began}, but {least} or later was expected"
            ))
        })
    })
}

/// A put with a version condition must create the next version after it.
/// `versions_read` has the versions of the values that were read.
fn check_conditions(attempts: &[Attempt], versions_read: &HashMap<&str, u64>) -> Option<String> {
    let made = |attempt: &Attempt| match (&attempt.write, attempt.outcome) {
        (Write::Put(..), Outcome::Acknowledged(Some(version))) => Some(version),
        (Write::Put(value, _), _) => versions_read.get(value.as_str()).copied(),
        (Write::Delete, _) => None,
    };
    let all: BTreeSet<u64> = attempts.iter().filter_map(made).collect();
    attempts.iter().find_map(|attempt| {
        let Write::Put(_, Some(Condition::Version(over))) = attempt.write else { return None };
        let version = made(attempt)?;
        let next = all.range(over.saturating_add(1)..).next().copied();
        (next != Some(version))
            .then(|| format!("{attempt:?} made version {version}, but the next version was {next:?}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(value: &str, began: u64, ended: u64, outcome: Outcome) -> Attempt {
        let ended = (outcome != Outcome::Unknown).then_some(ended);
        Attempt { write: Write::Put(value.to_owned(), None), began, ended, outcome }
    }

    fn done(version: u64) -> Outcome {
        Outcome::Acknowledged(Some(version))
    }

    fn saw(began: u64, ended: u64, item: Option<(&str, u64)>) -> Read {
        Read { began, ended, item: item.map(|(value, version)| (value.to_owned(), version)) }
    }

    fn is_violation(attempts: &[Attempt], seen: Read) -> bool {
        are_violations(attempts, &[seen])
    }

    fn are_violations(attempts: &[Attempt], seen: &[Read]) -> bool {
        !check("k", &KeyHistory { attempts: attempts.to_vec(), reads: seen.to_vec(), values: Vec::new() })
            .is_empty()
    }

    #[test]
    fn reads_without_versions_are_checked_too() {
        let is_valid = |reads: &[(u64, &str)]| {
            let values =
                reads.iter().map(|&(at, value)| Read { began: at, ended: at + 1, item: value.to_owned() });
            let attempts = vec![put("a", 10, 20, done(1)), put("b", 30, 40, done(2))];
            check("k", &KeyHistory { attempts, reads: Vec::new(), values: values.collect() }).is_empty()
        };
        assert!(is_valid(&[(32, "a"), (35, "b")]));
        assert!(!is_valid(&[(32, "b"), (35, "a")]), "the new value, then the old one");
        assert!(!is_valid(&[(22, "b")]), "from the future");
        assert!(!is_valid(&[(50, "c")]), "never written");
    }

    #[test]
    fn an_acknowledged_write_is_seen_until_another_replaces_it() {
        let one_then_two = [put("a", 10, 20, done(1)), put("b", 30, 40, done(2))];
        assert!(!is_violation(&one_then_two, saw(50, 60, Some(("b", 2)))));
        assert!(is_violation(&one_then_two, saw(50, 60, Some(("a", 1)))), "stale");
        assert!(!is_violation(&one_then_two, saw(35, 60, Some(("a", 1)))), "concurrent with the second");
        assert!(is_violation(&one_then_two, saw(50, 60, None)), "lost");
        assert!(is_violation(&one_then_two, saw(50, 60, Some(("c", 3)))), "never written");
        assert!(is_violation(&one_then_two, saw(50, 60, Some(("b", 9)))), "another version");
        assert!(is_violation(&one_then_two, saw(1, 5, Some(("a", 1)))), "from the future");
        assert!(!is_violation(&one_then_two, saw(1, 5, None)));
    }

    #[test]
    fn a_write_with_unknown_outcome_may_be_applied_late_and_a_failed_one_never() {
        let doubt = [put("a", 10, 0, Outcome::Unknown), put("b", 30, 40, done(2))];
        assert!(!is_violation(&doubt, saw(50, 60, Some(("a", 3)))));
        let failed = [put("a", 10, 20, Outcome::NotApplied)];
        assert!(is_violation(&failed, saw(50, 60, Some(("a", 1)))));
        assert!(!is_violation(&failed, saw(50, 60, None)));
    }

    #[test]
    fn successive_reads_never_go_back() {
        let a = Some(("a", 1));
        let b = Some(("b", 2));
        let at_once = [put("a", 10, 50, done(1)), put("b", 10, 90, done(2))];
        assert!(!are_violations(&at_once, &[saw(20, 22, a), saw(24, 26, b), saw(28, 30, b)]));
        assert!(
            are_violations(&at_once, &[saw(20, 22, b), saw(24, 26, a)]),
            "the new value, then the old one"
        );
        assert!(!are_violations(&at_once, &[saw(20, 25, b), saw(24, 26, a)]), "concurrent reads");
        assert!(is_violation(&at_once, saw(95, 99, a)), "of two concurrent writes the last one remains");

        let doubt = [put("b", 1, 0, Outcome::Unknown), put("a", 30, 40, done(1))];
        assert!(
            is_violation(&doubt, saw(20, 22, b)),
            "the first value was read before the second was written"
        );
        assert!(!is_violation(&doubt, saw(28, 32, b)));

        let delete = Attempt { write: Write::Delete, began: 10, ended: None, outcome: Outcome::Unknown };
        let deleted = [put("a", 10, 15, done(1)), delete];
        assert!(!are_violations(&deleted, &[saw(20, 22, a), saw(24, 26, None)]));
        assert!(
            are_violations(&deleted, &[saw(20, 22, a), saw(24, 26, None), saw(28, 30, a)]),
            "a deleted value reappears"
        );
    }

    #[test]
    fn a_delete_explains_an_absent_key() {
        let delete = |began, ended, outcome| Attempt { write: Write::Delete, began, ended, outcome };
        let before = [delete(1, Some(5), Outcome::Acknowledged(None)), put("a", 10, 20, done(1))];
        assert!(is_violation(&before, saw(50, 60, None)));
        let after = [put("a", 10, 20, done(1)), delete(30, Some(35), Outcome::Acknowledged(None))];
        assert!(!is_violation(&after, saw(50, 60, None)));
        let doubt = [put("a", 10, 20, done(1)), delete(5, None, Outcome::Unknown)];
        assert!(!is_violation(&doubt, saw(50, 60, None)));
    }

    #[test]
    fn versions_grow_and_conditions_hold_once() {
        let back = [put("a", 10, 20, done(2)), put("b", 30, 40, done(1))];
        assert!(is_violation(&back, saw(35, 60, Some(("a", 2)))));
        let over = |value: &str, began| Attempt {
            write: Write::Put(value.to_owned(), Some(Condition::Version(7))),
            ..put(value, began, began + 5, done(began))
        };
        assert!(!is_violation(&[over("a", 10)], saw(1, 5, None)));
        assert!(is_violation(&[over("a", 10), over("b", 20)], saw(1, 5, None)));
        assert!(
            is_violation(&[put("a", 10, 30, done(8)), over("b", 20)], saw(1, 5, None)),
            "an update is lost"
        );
    }

    #[test]
    fn a_put_if_absent_needs_a_key_that_never_existed_or_was_deleted() {
        let if_absent = |value: &str, began| Attempt {
            write: Write::Put(value.to_owned(), Some(Condition::Absent)),
            ..put(value, began, began + 5, done(began))
        };
        let twice = [if_absent("a", 10), if_absent("b", 20)];
        assert!(is_violation(&twice, saw(1, 5, None)));
        let delete = |outcome| Attempt { write: Write::Delete, began: 16, ended: Some(18), outcome };
        let [first, second] = twice;
        assert!(!is_violation(
            &[first.clone(), delete(Outcome::Acknowledged(None)), second.clone()],
            saw(1, 5, None)
        ));
        assert!(is_violation(&[first, delete(Outcome::NotApplied), second], saw(1, 5, None)));
    }

    #[test]
    fn no_write_is_applied_twice_or_reappears() {
        let doubt = [put("a", 10, 0, Outcome::Unknown), put("b", 30, 40, done(5))];
        assert!(!are_violations(&doubt, &[saw(20, 22, Some(("a", 3))), saw(50, 60, Some(("b", 5)))]));
        assert!(are_violations(&doubt, &[saw(20, 22, Some(("a", 3))), saw(50, 60, Some(("a", 9)))]));
        let delete = Attempt {
            write: Write::Delete,
            began: 30,
            ended: Some(40),
            outcome: Outcome::Acknowledged(None),
        };
        let deleted = [put("a", 10, 0, Outcome::Unknown), delete];
        assert!(!are_violations(&deleted, &[saw(20, 22, Some(("a", 3))), saw(35, 60, Some(("a", 3)))]));
        assert!(are_violations(&deleted, &[saw(20, 22, Some(("a", 3))), saw(50, 60, Some(("a", 3)))]));
    }
}
