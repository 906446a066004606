//! Layouts and deltas change how items are stored, and nothing that a client sees.

use std::collections::BTreeMap;

use internal::{BuildIndex, Reorder, ScanPageRequest};
use placement::{Bucket, BucketRange};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use prost::Message;
use proto::v1::{HistorySettings, IndexType};

use super::*;
use crate::partition::ItemOrder;
use crate::partition::count::count_items;
use crate::partition::expiry::is_exact;
use crate::partition::read::scan_page;

/// `$` is a key, `#` a number, and `%` a long word with that number.
const COMMANDS: &[&str] = &[
    "SET $ \"%\"",
    "SET $ \"#\" PX #",
    "SET $ %%%%%%%%",
    "APPEND $ #",
    "SETBIT $ # 1",
    "SETRANGE $ # x",
    "PEXPIRE $ #",
    "PERSIST $",
    "DEL $",
    "RENAME $ a",
    "RPUSH l$ % % % % % % % % % % % %",
    "RPUSH l$ #",
    "LPOP l$",
    "LSET l$ 3 %",
    "LTRIM l$ 0 2",
    "DEL l$",
    "COPY la l$ REPLACE",
    "ZADD z # % # $%",
    "ZPOPMIN z",
    "PEXPIRE l$ #",
];

#[derive(Debug, Clone)]
enum Step {
    /// Entries that are in flight together.
    Entries(Vec<Vec<String>>),
    Reorder(bool, u32),
    Clear,
    Expire,
    CreateIndex,
    BuildIndex,
    /// The follower writes its changes only now and then.
    RestartFollower,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let line =
        (select(COMMANDS), select(&["a", "b", "c", "d"][..]), 1..200_u32).prop_map(|(line, key, number)| {
            line.replace('$', key).replace('%', &format!("{number:x>200}")).replace('#', &number.to_string())
        });
    let step = prop_oneof![
        40 => vec(vec(line, 1..6), 1..3).prop_map(Step::Entries),
        12 => (any::<bool>(), 1..8_u32).prop_map(|(single_order, steps)| Step::Reorder(single_order, steps)),
        2 => Just(Step::Clear),
        3 => Just(Step::Expire),
        1 => Just(Step::CreateIndex),
        4 => Just(Step::BuildIndex),
        4 => Just(Step::RestartFollower),
    ];
    vec(step, 1..60)
}

/// With continuous backup, all tree nodes are logged as a whole.
fn settings(version: u64, backup: bool) -> PartitionSettings {
    let history = Some(HistorySettings { backup, ..HistorySettings::default() });
    let table = TableSettings { version, history, ..TableSettings::default() };
    PartitionSettings { unwatched: true, ..table.into() }
}

impl Leader {
    fn command(&mut self, command: LogCommand) {
        self.replica.entry(self.now_ms, vec![command.into()]);
    }

    fn reorder(&mut self, single_order: bool, steps: u32) {
        (0..steps).for_each(|_| {
            self.command(LogCommand::Reorder(Reorder { single_order, items: 2, bytes: u32::MAX }));
        });
    }

    fn build_index(&mut self, items: u32) {
        self.command(LogCommand::BuildIndex(BuildIndex {
            index: 1,
            items,
            bytes: u32::MAX,
            estimated_percent: 0,
        }));
    }

    /// Returns the replies. The reference stays stored by bucket.
    fn take(&mut self, step: &Step, is_reference: bool) -> Vec<String> {
        self.now_ms += 7;
        self.command(LogCommand::Digest(internal::Digest::default()));
        match step {
            Step::Entries(entries) => {
                self.evaluator.reset();
                // The draft has these values without any delta.
                let read = "MGET a b c d; ZRANGE z 0 -1 WITHSCORES; LRANGE la 0 -1; LRANGE lb 0 -1";
                let entries: Vec<_> =
                    entries.iter().map(|lines| self.evaluate(&[request(&lines.join("; "))])).collect();
                let drafted = text(&response(self.evaluate(&[request(read)]).responses.remove(0).unwrap()));
                for entry in &entries {
                    assert!(matches!(self.apply(entry), CommandResult::EffectsApplied(_)));
                }
                assert_eq!(self.run(read), drafted);
                return entries
                    .into_iter()
                    .flat_map(|entry| entry.responses)
                    .map(|result| text(&response(result.unwrap())))
                    .collect();
            }
            Step::Reorder(single_order, steps) => self.reorder(*single_order && !is_reference, *steps),
            Step::Clear => drop(
                self.replica.call(self.now_ms, ClearRequest { last_bucket: 3, ..ClearRequest::default() }),
            ),
            Step::Expire => drop(self.replica.expire(self.now_ms)),
            Step::CreateIndex => {
                let index = IndexSettings {
                    id: 1,
                    name: "i".into(),
                    path: "$".into(),
                    r#type: IndexType::String.into(),
                    ..IndexSettings::default()
                };
                let mut settings = settings(2, is_reference);
                settings.table.as_mut().unwrap().indexes = vec![index];
                self.command(LogCommand::Configure(Configure { settings: Some(settings) }));
            }
            Step::BuildIndex => self.build_index(2),
            Step::RestartFollower => {}
        }
        Vec::new()
    }

    /// The items of some buckets, as a scan and a count return them.
    fn items(&self, first: u16, last: u16) -> (Vec<proto::v1::Item>, u64) {
        let state = self.replica.engine();
        let part = Descriptor {
            buckets: BucketRange { first: Bucket(first), last: Bucket(last) },
            ..self.replica.partition().descriptor
        };
        let request = ScanPageRequest { limit: 100, max_bytes: u64::MAX, ..ScanPageRequest::default() };
        let page = scan_page(state, &part, &request, Clocks::at(self.now_ms)).unwrap();
        (page.items, count_items(state, &part, &Bytes::new(), (0, 0), self.now_ms).unwrap().count)
    }

    /// The records of the table, without its history.
    fn data(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let is_data = |key: &[u8]| {
            let (table, bucket, _) = keys::split(key).unwrap();
            let history = keys::changes_after(table, bucket, 0);
            table.0 > 0 && !(history.start <= key && key < history.end)
        };
        self.replica.records().into_iter().filter(|(key, _)| is_data(key)).collect()
    }
}

proptest! {
    #[test]
    fn any_layout_with_deltas_equals_whole_tree_nodes_by_bucket(steps in steps()) {
        let [mut tested, mut reference] = [leader(), leader()];
        tested.configure(settings(1, false));
        reference.configure(settings(1, true));
        let mut follower = fixture();
        for step in &steps {
            prop_assert_eq!(tested.take(step, false), reference.take(step, true));
            for (first, last) in [(0, 3), (1, 2), (0, 0)] {
                prop_assert_eq!(tested.items(first, last), reference.items(first, last));
            }
            prop_assert!(is_exact(tested.replica.engine(), &tested.replica.partition().descriptor).unwrap());
            while follower.follow(&tested.replica) {}
            if matches!(step, Step::RestartFollower) {
                follower.write();
                follower.reload();
            }
        }
        follower.write();
        prop_assert_eq!(follower.records(), tested.replica.records());
        for leader in [&mut tested, &mut reference] {
            leader.reorder(false, 10);
            leader.build_index(100);
            leader.take(&Step::Expire, false);
        }
        prop_assert_eq!(tested.data(), reference.data());
    }
}

#[test]
fn a_single_order_has_all_items_in_one_bucket_and_is_cleared_as_a_whole() {
    let mut it = leader();
    it.run("MSET a 1 b 2 c 3 d 4");
    it.reorder(true, 10);
    assert!(it.replica.partition().descriptor.layout.is(ItemOrder::Single));
    assert!(it.data().keys().all(|key| keys::split(key).unwrap().1 == Bucket(0)));
    let cleared = it.replica.call(1, ClearRequest { last_bucket: 2, ..ClearRequest::default() });
    assert!(cleared.is_err(), "{cleared:?}");
    assert_eq!(it.run("EXISTS a b c d"), ":4");
}

#[test]
fn small_changes_of_large_values_log_few_bytes() {
    let mut it = leader();
    it.run("SETBIT bits 1000000 1");
    for number in 0..3_000 {
        it.run(&format!("ZADD z {number} member:{number}; HSET h {number} value:{number}"));
    }
    // The roots of these collections are too small for a delta. With one whole leaf, they would exceed the limit.
    for (line, max_bytes) in [
        ("SETBIT bits #0 1", 80),
        ("SETRANGE bits #0 x", 80),
        ("APPEND bits #", 80),
        ("ZADD z # new:#", 1_100),
        ("HSET h new:# #", 1_100),
    ] {
        let mut bytes = 0;
        for number in 0..256 {
            it.now_ms += 1;
            it.evaluator.reset();
            let entry = it.evaluate(&[request(&line.replace('#', &(number * 11 + 1).to_string()))]);
            assert_eq!(entry.effects.writes.len(), 1);
            bytes += entry.effects.encoded_len();
            it.apply(&entry);
        }
        assert!(bytes / 256 <= max_bytes, "{line} logs {} bytes", bytes / 256);
    }
}
