//! The model of some keys in one partition, which only one connection writes.

use anyhow::{bail, ensure};
use e2e::redis::Reply;
use redis_commands::memory::MemoryStore;
use redis_commands::reply::Version;

use super::generator;

/// The keys with a prefix, and the requests that were sent for them.
#[derive(Default)]
pub struct KeyGroup {
    pub table: &'static str,
    pub prefix: String,
    /// The commands of each request that may have been applied. A request is atomic.
    requests: Vec<Vec<String>>,
    /// The dates at which the first requests were acknowledged.
    acknowledged_ms: Vec<u64>,
    /// The state after the acknowledged requests.
    model: MemoryStore,
    has_failed: bool,
}

impl KeyGroup {
    pub fn new(table: &'static str, prefix: String) -> Self {
        Self { table, prefix, ..Self::default() }
    }

    /// The key for the protocols that have only strings.
    pub fn string_key(&self) -> String {
        format!("{}string", self.prefix)
    }

    pub fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Records a request before it is sent.
    pub fn send(&mut self, lines: Vec<String>) {
        self.requests.push(lines);
    }

    /// Compares the replies to the next request with those of the model.
    pub fn acknowledge(&mut self, replies: &[Reply], now_ms: u64) -> anyhow::Result<()> {
        let lines = &self.requests[self.acknowledged_ms.len()];
        let expected = run(&mut self.model, lines);
        ensure!(replies == expected, "{lines:?} returned {replies:?} in place of {expected:?}");
        self.acknowledged_ms.push(now_ms);
        Ok(())
    }

    /// Records that the next request has failed. No later one may be applied.
    pub fn fail(&mut self, may_be_applied: bool) {
        self.requests.truncate(self.acknowledged_ms.len() + usize::from(may_be_applied));
        self.has_failed = true;
    }

    /// Checks that the contents result from a prefix of the requests, with all that were acknowledged by a date.
    pub fn check(&self, contents: &[Reply], date_ms: u64) -> anyhow::Result<()> {
        let reads = generator::reads_of_all(&self.prefix);
        let certain = self.acknowledged_ms.partition_point(|acknowledged| *acknowledged <= date_ms);
        let mut model = MemoryStore::default();
        run(&mut model, &self.requests[..certain].concat());
        let mut uncertain = self.requests[certain..].iter();
        while run(&mut model, &reads) != contents {
            let Some(lines) = uncertain.next() else {
                let found: Vec<_> = contents.iter().map(crate::wire::redis::strings).collect();
                let details = format!("found: {found:?}\nsent: {:?}", self.requests).replace('.', "");
                bail!(
                    "the keys {}* do not result from the first {certain} or more whole requests\n{details}",
                    self.prefix
                );
            };
            run(&mut model, lines);
        }
        Ok(())
    }
}

fn run(model: &mut MemoryStore, lines: &[String]) -> Vec<Reply> {
    let reply = |line: &String| {
        let parsed = Reply::parse(&model.run_line(line).encode(Version::Resp2));
        parsed.ok().flatten().expect("the model returns RESP").0
    };
    lines.iter().map(reply).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_prefix_of_whole_requests_is_accepted() {
        let pushes =
            |elements: &str| elements.chars().map(|element| format!("RPUSH list {element}")).collect();
        let accepted = |group: &KeyGroup| {
            let is_accepted = |elements: &&str| {
                let mut store = MemoryStore::default();
                let lines: Vec<String> = pushes(elements);
                run(&mut store, &lines);
                group.check(&run(&mut store, &generator::reads_of_all("")), 1).is_ok()
            };
            ["", "a", "aa", "ab", "abc", "ad", "abcd"].into_iter().filter(is_accepted).collect::<Vec<_>>()
        };
        let mut group = KeyGroup::default();
        for request in ["a", "bc", "d"] {
            group.send(pushes(request));
        }
        group.acknowledge(&[Reply::Integer(1)], 1).unwrap();
        assert_eq!(accepted(&group), ["a", "abc", "abcd"]);
        group.fail(true);
        assert_eq!(accepted(&group), ["a", "abc"]);
    }
}
