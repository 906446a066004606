//! Measures the storage options that `docs/operating/tuning.md` gives advice on:
//! `cargo test --workspace --lib -- --ignored --nocapture --test-threads 1 measurements`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use placement::{Bucket, TableId};
use runtime::config::Compression;
use runtime::seams::clock;
use state_machine::engine::{Changes, StateEngine, StateView};
use state_machine::keys;
use tempfile::TempDir;

use super::{RocksState, RocksStateOptions};

const ITEMS: u64 = 1_000_000;
const READ_TIME: Duration = Duration::from_secs(4);
/// A tenth of the data.
const CACHE_BYTES: usize = 64 << 20;

/// Evenly distributed numbers, the same in each run.
fn spread(number: u64) -> u64 {
    let mixed = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

fn key(number: u64) -> Bytes {
    keys::item(TableId(1), Bucket((number % 64) as u16), format!("order:{:016x}", spread(number)).as_bytes())
}

/// An order as a shop would store it: names repeat, numbers do not.
fn value(number: u64) -> Bytes {
    let pick = |salt: u64, among: &[&'static str]| {
        among[(spread(number ^ (salt << 40)) % among.len() as u64) as usize]
    };
    let lines: Vec<String> = (0..4)
        .map(|line| {
            let random = spread(number * 8 + line);
            let what = pick(line, &["bolt M6", "hinge, brass", "drawer slide 400", "wood screw", "felt pad"]);
            format!(
                r#"{{"sku":"{:08x}","name":"{what}","quantity":{},"cents":{}}}"#,
                random as u32,
                random % 9 + 1,
                random % 20_000
            )
        })
        .collect();
    let city = pick(7, &["Hamburg", "Lyon", "Porto", "Gdańsk", "Aarhus", "Turin", "Graz"]);
    let state = pick(8, &["paid", "packed", "shipped", "returned"]);
    format!(
        r#"{{"order":"{:016x}","customer":{},"city":"{city}","state":"{state}","placed":"2025-{:02}-{:02}T{:02}:{:02}:00Z","lines":[{}]}}"#,
        spread(number),
        spread(number ^ 1) % 500_000,
        number % 12 + 1,
        number % 28 + 1,
        number % 24,
        number % 60,
        lines.join(",")
    )
    .into()
}

fn filled(folder: &TempDir, chosen: RocksStateOptions) -> (Arc<RocksState>, u64) {
    let state = RocksState::open(folder.path(), chosen).unwrap();
    let mut written = 0;
    for first in (0..ITEMS).step_by(1_000) {
        let mut changes = Changes::default();
        for number in first..first + 1_000 {
            changes.put(key(number), value(number));
        }
        written += changes.bytes() as u64;
        state.write(changes).unwrap();
    }
    state.flush().unwrap();
    (state, written)
}

/// Reads keys in a random order. Returns the reads per second.
fn reads_per_second(state: &RocksState, key: impl Fn(u64) -> Bytes, there: bool) -> u64 {
    let began = clock::now();
    let mut count = 0;
    while began.elapsed() < READ_TIME {
        for _ in 0..1_000 {
            count += 1;
            assert_eq!(state.get(&key(spread(count) % ITEMS)).unwrap().is_some(), there);
        }
    }
    (count as f64 / began.elapsed().as_secs_f64()) as u64
}

#[test]
#[ignore = "make bench-limits"]
fn measure_compression_and_mapped_reads() {
    for compression in [Compression::None, Compression::Lz4, Compression::Zstd] {
        let chosen =
            RocksStateOptions { compression, block_cache_bytes: CACHE_BYTES, ..RocksStateOptions::default() };
        let folder = TempDir::new().unwrap();
        let began = clock::now();
        let (state, written) = filled(&folder, chosen.clone());
        state.compact();
        let took = began.elapsed().as_secs_f64();
        let files = state.file_bytes();
        drop(state);
        let name = format!("{compression:?}");
        let ratio = written as f64 / files as f64;
        println!(
            "{name}: {} MB became {} MB, {ratio:.2} to 1, in {took:.1} s",
            written / 1_000_000,
            files / 1_000_000
        );
        // Twice, to show the noise of the machine.
        for memory_mapped_reads in [false, true, false, true] {
            let chosen = RocksStateOptions { memory_mapped_reads, ..chosen.clone() };
            let state = RocksState::open(folder.path(), chosen).unwrap();
            let reads = reads_per_second(&state, key, true);
            println!("{name}, mapped {memory_mapped_reads}: {reads} reads/s");
        }
    }
}

#[test]
#[ignore = "make bench-limits"]
fn measure_filters() {
    for bloom_bits in [0, 10, 16] {
        let chosen = RocksStateOptions {
            bloom_bits,
            block_cache_bytes: CACHE_BYTES,
            write_buffer_bytes: 16 << 20,
            ..RocksStateOptions::default()
        };
        let folder = TempDir::new().unwrap();
        let (state, _) = filled(&folder, chosen);
        let missing = |number| {
            let there = key(number);
            [&there[..], b"?"].concat().into()
        };
        let misses = reads_per_second(&state, missing, false);
        let hits = reads_per_second(&state, key, true);
        println!("{bloom_bits} bits: {misses} reads/s of missing keys, {hits} of existing ones");
    }
}
