//! Generates requests for every Redis command and native operation, and checks what the store has counted.
//!
//! | check | compares |
//! |---|---|
//! | memory | the peak of real allocations with the charged memory, in the evaluation and on a replica |
//! | work | the sum of real allocations, which includes all records that are read, with the charged work |
//! | growth | all bytes that an entry stores in a table without space, with the charged growth and the allowance |
//! | rights | the replies and the charges with and without keys that the user may not read |
//!
//! A loop that allocates nothing escapes the check of work. `E2E_SEED` selects other arguments.

#![cfg(test)]

mod arguments;
mod native;
mod redis;
mod table;

use std::collections::BTreeSet;

use arguments::{Arguments, Shape};
use internal::{BatchPosition, PartitionRequest, Retry};
use json::schema::Schema;
use json::text::Json;
use placement::PartitionId;
use serde_json::json;
use state_machine::engine::Changes;
use state_machine::partition::execution::GROWTH_ALLOWANCE_BYTES;
use state_machine::partition::sessions::Sessions;
use table::{Outcome, Table};

/// Real memory may be this multiple of the charged bytes: a buffer that doubles has three times its contents for a
/// moment, beside the data that is copied into it.
const MEMORY_FACTOR: usize = 4;
/// Allocated bytes for each byte of work. A copied value counts an eighth, and is copied a few times.
const WORK_FACTOR: usize = 32;
/// What any request may use without a charge.
const FREE_BYTES: usize = 256 << 10;
/// A request is repeated this often on a table without space, as long as that can exceed the allowance.
const MAX_GROWING_ROUNDS: usize = 12;
/// An entry may store this much without a charge, such as a mark of the history.
const FREE_STORED_BYTES: usize = 64;

/// These always reply with an error.
const UNSUPPORTED: [&str; 2] = ["object freq", "object idletime"];

/// Generates the requests of one command or operation.
struct Generator {
    /// The command with its subcommand, or the operation.
    name: String,
    syntax: String,
    generate: Box<dyn Fn(&mut Arguments) -> PartitionRequest>,
}

fn generators() -> Vec<Generator> {
    redis::generators().into_iter().chain(native::generators()).collect()
}

#[test]
fn each_declared_command_and_operation_is_generated_and_succeeds() {
    let mut table = Table::new(Shape::Small);
    let mut missing: BTreeSet<String> = redis::declared().into_iter().chain(native::declared()).collect();
    for generator in generators() {
        table.reset();
        let request = (generator.generate)(&mut Arguments::plain(Shape::Small));
        let has_failed = match table.run(request, false).response.into_outcome() {
            Ok(response) => response.execute().is_some_and(|execute| execute.replies[0].starts_with(b"-")),
            Err(_) => true,
        };
        if has_failed == UNSUPPORTED.contains(&generator.name.as_str()) {
            missing.remove(&generator.name);
        }
    }
    assert!(missing.is_empty(), "add these to syntax.txt or native.rs: {missing:?}");
}

#[test]
fn the_charges_hold_for_small_values() {
    check_all(Shape::Small);
}

#[test]
fn the_charges_hold_with_a_history() {
    check_all(Shape::Watched);
}

#[test]
#[ignore = "make test-exhaustive"]
fn the_charges_hold_for_many_elements() {
    check_all(Shape::ManyElements);
}

#[test]
#[ignore = "make test-exhaustive"]
fn the_charges_hold_for_large_elements() {
    check_all(Shape::LargeElements);
}

#[test]
#[ignore = "make test-exhaustive"]
fn the_charges_hold_for_long_keys() {
    check_all(Shape::LongKeys);
}

#[test]
#[ignore = "make test-exhaustive"]
fn the_charges_hold_with_indexes_and_history() {
    check_all(Shape::Indexed);
}

/// A library that remembers its results would need memory for each pair of a reference and an element.
#[test]
fn the_references_of_a_schema_take_no_memory_in_a_validation() {
    let reference = |level: usize| json!({ "$ref": format!("#/$defs/a{level}") });
    let mut schema = json!({ "items": reference(8), "$defs": { "a0": { "minimum": 0, "maxItems": 3 } } });
    for level in 1..=8 {
        schema["$defs"][format!("a{level}")] =
            json!({ "allOf": [reference(level - 1), reference(level - 1)] });
    }
    let schema = Schema::parse(schema.to_string().as_bytes()).unwrap();
    let without_references = Schema::parse(b"true").unwrap();
    let value = json!(vec![0; 10_000]).to_string();
    let peak_bytes = |schema: &Schema| {
        let check = || schema.check(Json::parse(value.as_bytes()).unwrap()).unwrap();
        allocation_counter::measure(check).bytes_max as usize
    };
    assert!(peak_bytes(&schema) <= peak_bytes(&without_references) + FREE_BYTES);
}

#[test]
fn a_schema_counts_the_memory_that_it_holds_after_validations_on_many_threads() {
    let letters: String = ('a'..'\u{3000}').filter(|letter| letter.is_alphabetic()).collect();
    let bits: String =
        (0..20_000_u32).map(|at| if at.wrapping_pow(3) % 1_009 % 2 == 0 { 'a' } else { 'b' }).collect();
    let values =
        [letters.as_str(), "äöü", bits.as_str(), "ann@example.com"].map(|text| json!(text).to_string());
    let properties = (0..1_000).map(|at| (format!("p{at}"), json!({ "type": "integer", "minimum": at })));
    let patterns =
        ["^[a-z]+@[a-z.]+$", r"^\p{L}{1,12}$", r"^(\p{L})+(\d)*$", "a[ab]{16}c", r"a[ab]{20}\p{L}{3}1"];
    let others = [
        json!({ "properties": properties.collect::<serde_json::Map<_, _>>() }),
        json!({ "enum": (0..8_000).collect::<Vec<_>>() }),
    ];
    // The first compilation also builds the validators of the drafts, which all schemas share.
    Schema::parse(br#"{"pattern":"a+"}"#).unwrap();
    for source in patterns.map(|pattern| json!({ "pattern": pattern })).into_iter().chain(others) {
        let source = source.to_string();
        let mut schema = None;
        let mut held =
            allocation_counter::measure(|| schema = Schema::parse(source.as_bytes()).ok()).bytes_current;
        let schema = schema.unwrap();
        let validate =
            || values.iter().for_each(|value| drop(schema.check(Json::parse(value.as_bytes()).unwrap())));
        for _ in 0..16 {
            let cached =
                std::thread::scope(|scope| scope.spawn(|| allocation_counter::measure(validate)).join());
            held += cached.unwrap().bytes_current;
        }
        let counted = schema.memory_bytes();
        assert!(held as usize <= counted, "{source:.40} holds {held} bytes, but counts {counted}");
    }
}

#[test]
fn client_sessions_count_the_memory_that_they_hold() {
    // A hash table has just grown with 3,585 entries.
    for (clients, writes, kept) in [(3_584, 1, 3_584), (3_585, 1, 3_585), (100, 200, 100), (5_000, 1, 100)] {
        let mut sessions = Sessions::default();
        let held = allocation_counter::measure(|| {
            for (client, sequence) in (0..clients).flat_map(|client| (1..=writes).map(move |at| (client, at)))
            {
                let retry =
                    Retry { client: u128::to_be_bytes(client).to_vec().into(), sequence, ..Retry::default() };
                sessions.remember(&retry, 0, &[0; 8], 1);
            }
            sessions.keep(0, kept);
            sessions.drain_into(PartitionId(1), &mut Changes::default());
        });
        let held = held.bytes_current as usize;
        let counted = sessions.usage().bytes;
        assert!(
            (held..2 * held).contains(&counted),
            "{kept} sessions hold {held} bytes, but count {counted}"
        );
    }
}

fn check_all(shape: Shape) {
    let mut table = Table::new(shape);
    let mut violations = Vec::new();
    for generator in generators() {
        let mut earlier = Vec::new();
        for mut arguments in Arguments::variants(shape, &generator.syntax) {
            let request = (generator.generate)(&mut arguments);
            if earlier.contains(&request) {
                continue;
            }
            table.reset();
            let outcome = table.run(request.clone(), false);
            let mut found = check_charges(&outcome);
            found.extend(check_rights(&mut table, &request, &outcome));
            if outcome.size.logged > 0 {
                found.extend(check_growth(&mut table, &generator, &mut arguments));
            }
            violations.extend(found.iter().map(|what| format!("{} ({arguments}): {what}", generator.syntax)));
            earlier.push(request);
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

fn check_charges(outcome: &Outcome) -> Vec<String> {
    let Outcome { cost, size, evaluation, apply, .. } = outcome;
    let comparisons = [
        ("memory of the evaluation", evaluation.bytes_max, cost.memory_bytes, MEMORY_FACTOR),
        ("work of the evaluation", evaluation.bytes_total, cost.work_bytes, WORK_FACTOR),
        ("memory of a replica", apply.bytes_max, size.total(), MEMORY_FACTOR),
        ("work of a replica", apply.bytes_total, cost.work_bytes, WORK_FACTOR),
    ];
    let exceeded = comparisons
        .iter()
        .filter(|(_, real, charged, factor)| *real as usize > factor * charged + FREE_BYTES);
    exceeded
        .map(|(what, real, charged, _)| format!("the {what} is {real}, but {charged} was charged"))
        .collect()
}

/// A user could find a limit that only other keys make it reach. So the charges must be equal too.
fn check_rights(table: &mut Table, request: &PartitionRequest, alone: &Outcome) -> Option<String> {
    // A native operation names all its keys, and the router checks them.
    request.execute()?;
    table.reset();
    table.add_unreadable_keys();
    let shared = table.run(request.clone(), false);
    (shared.response != alone.response || shared.cost != alone.cost)
        .then(|| "other keys change the result".to_owned())
}

fn check_growth(table: &mut Table, generator: &Generator, arguments: &mut Arguments) -> Option<String> {
    table.reset();
    let mut before = table.stored();
    for round in 0..MAX_GROWING_ROUNDS {
        let mut request = (generator.generate)(arguments);
        request.retry =
            Some(Retry { client: vec![round as u8; 16].into(), of_request_id: true, ..Retry::default() });
        if let Some(batch) = request.operation().filter(|operation| operation.may_span_partitions()) {
            let position = |(index, _)| BatchPosition { index, fingerprint: 0 };
            request.positions = (0..).zip(batch.inner()).map(position).collect();
        }
        table.run(request, true);
        let after = table.stored();
        if after.charged_bytes > GROWTH_ALLOWANCE_BYTES {
            return Some(format!("a table without space grows by {}", after.charged_bytes));
        }
        let stored = after.bytes.cast_signed() - before.bytes.cast_signed();
        let charged = after.charged_bytes.cast_signed() - before.charged_bytes.cast_signed();
        let free = FREE_STORED_BYTES + after.history_of_deletes_since(&before);
        if stored > charged + free.cast_signed() {
            return Some(format!("round {round} stores {stored} bytes, but {charged} were charged"));
        }
        if stored <= (GROWTH_ALLOWANCE_BYTES / MAX_GROWING_ROUNDS).cast_signed() {
            break;
        }
        before = after;
    }
    None
}
