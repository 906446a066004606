//! The registers of a `HyperLogLog`. Any client can write their string, so it is untrusted input.
//!
//! ```text
//!   value   "HYLL" │ encoding u8 │ 3 unused bytes │ cached count u64 │ registers
//!   dense   six bits for each register, the lowest first
//!   sparse  runs: 00LLLLLL and 01LLLLLL LLLLLLLL of zeros, 1VVVVVLL of a value; both count from 1
//! ```

use bytes::{BufMut as _, Bytes};

use crate::{Error, Result};

const INDEX_BITS: u32 = 14;
pub(crate) const REGISTERS: usize = 1 << INDEX_BITS;
/// The bits of a hash whose trailing zeros are counted.
const RANK_BITS: usize = 64 - INDEX_BITS as usize;
const HEADER_BYTES: usize = 16;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const DENSE_BYTES: usize = REGISTERS * 6 / 8;
const MAX_SPARSE_BYTES: usize = 3_000;
const MAX_SPARSE_VALUE: u8 = 32;
const NO_CACHED_COUNT: u64 = 1 << 63;

pub(crate) struct Registers {
    values: Vec<u8>,
    /// A dense value stays dense.
    is_dense: bool,
}

impl Default for Registers {
    fn default() -> Self {
        Self { values: vec![0; REGISTERS], is_dense: false }
    }
}

impl Registers {
    /// Returns whether a register has changed.
    pub(crate) fn add(&mut self, element: &[u8]) -> bool {
        let hash = murmur_hash_64a(element);
        let rank = ((hash >> INDEX_BITS) | (1 << RANK_BITS)).trailing_zeros() as u8 + 1;
        let lower = self.values.get_mut(hash as usize % REGISTERS).filter(|value| **value < rank);
        lower.map(|value| *value = rank).is_some()
    }

    /// Raises each register to that of an encoded value.
    pub(crate) fn merge(&mut self, encoded: &[u8]) -> Result<()> {
        match encoded.split_first_chunk::<HEADER_BYTES>() {
            Some(([b'H', b'Y', b'L', b'L', DENSE, ..], bits)) if bits.len() == DENSE_BYTES => {
                self.merge_dense(bits);
                Ok(())
            }
            Some(([b'H', b'Y', b'L', b'L', SPARSE, ..], runs)) => self
                .merge_sparse(runs)
                .ok_or_else(|| Error::with_code("INVALIDOBJ Corrupted HLL object detected")),
            _ => Err(Error::with_code("WRONGTYPE Key is not a valid HyperLogLog string value.")),
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        self.encode_sparse().unwrap_or_else(|| self.encode_dense()).into()
    }

    /// The improved raw estimator of Otmar Ertl, "New cardinality estimation algorithms for `HyperLogLog` sketches".
    pub(crate) fn estimate(&self) -> u64 {
        let mut counts = [0_u32; 64];
        self.values.iter().for_each(|value| counts[usize::from(value % 64)] += 1);
        let counts = counts.map(f64::from);
        let registers = REGISTERS as f64;
        let saturated = registers * tau((registers - counts[RANK_BITS + 1]) / registers);
        let sum = counts[1..=RANK_BITS].iter().rfold(saturated, |sum, count| sum.midpoint(*count));
        let alpha = 0.5 / std::f64::consts::LN_2;
        (alpha * registers * registers / (sum + registers * sigma(counts[0] / registers))).round() as u64
    }

    fn merge_dense(&mut self, bits: &[u8]) {
        self.is_dense = true;
        for (values, [low, middle, high]) in
            self.values.as_chunks_mut::<4>().0.iter_mut().zip(bits.as_chunks().0)
        {
            let bits = u32::from_le_bytes([*low, *middle, *high, 0]);
            for (at, value) in values.iter_mut().enumerate() {
                *value = (*value).max((bits >> (6 * at)) as u8 & 0x3f);
            }
        }
    }

    /// None: the runs do not cover exactly all registers.
    fn merge_sparse(&mut self, runs: &[u8]) -> Option<()> {
        let mut runs = runs.iter().copied();
        let mut rest = &mut self.values[..];
        while let Some(code) = runs.next() {
            let (rank, length) = match code {
                0..0x40 => (0, code.into()),
                0x40..0x80 => (0, u16::from_be_bytes([code & 0x3f, runs.next()?])),
                0x80.. => (((code >> 2) & 0x1f) + 1, (code & 3).into()),
            };
            for value in rest.split_off_mut(..=usize::from(length))? {
                *value = rank.max(*value);
            }
        }
        rest.is_empty().then_some(())
    }

    fn encode_dense(&self) -> Vec<u8> {
        let mut out = header(DENSE);
        out.reserve_exact(DENSE_BYTES);
        for values in self.values.as_chunks::<4>().0 {
            let [low, middle, high, _] =
                values.iter().rfold(0, |bits, value| (bits << 6) | u32::from(*value)).to_le_bytes();
            out.extend([low, middle, high]);
        }
        out
    }

    /// None: the value must be dense.
    fn encode_sparse(&self) -> Option<Vec<u8>> {
        if self.is_dense {
            return None;
        }
        let mut out = header(SPARSE);
        for run in self.values.chunk_by(PartialEq::eq) {
            match (*run.first()?, run.len() - 1) {
                (0, length @ 0..0x40) => out.put_u8(length as u8),
                (0, length) => out.put_u16(0x4000 | length as u16),
                (rank @ 1..=MAX_SPARSE_VALUE, _) => {
                    out.extend(run.chunks(4).map(|part| 0x80 | ((rank - 1) << 2) | (part.len() as u8 - 1)));
                }
                _ => return None,
            }
        }
        (out.len() <= MAX_SPARSE_BYTES).then_some(out)
    }
}

fn header(encoding: u8) -> Vec<u8> {
    [&b"HYLL"[..], &[encoding, 0, 0, 0], &NO_CACHED_COUNT.to_le_bytes()].concat()
}

/// The correction for the fraction of registers that are 0. 64 terms exhaust the precision.
fn sigma(fraction: f64) -> f64 {
    if fraction >= 1.0 {
        return f64::INFINITY;
    }
    let powers = std::iter::successors(Some(fraction * fraction), |power| Some(power * power));
    powers.zip(0..64).fold(fraction, |sum, (power, term)| sum + power * 2_f64.powi(term))
}

/// The correction for the fraction of registers that are not saturated.
fn tau(fraction: f64) -> f64 {
    let roots = std::iter::successors(Some(fraction.sqrt()), |root| Some(root.sqrt()));
    roots.zip(1..64).fold(1.0 - fraction, |sum, (root, term)| sum - (1.0 - root).powi(2) * 0.5_f64.powi(term))
        / 3.0
}

/// The hash of Austin Appleby, with the seed of Redis.
fn murmur_hash_64a(data: &[u8]) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    const SEED: u64 = 0xadc8_3b19;
    let fold = |bits: u64| bits ^ (bits >> 47);
    let (blocks, tail) = data.as_chunks();
    let mut hash = SEED ^ (data.len() as u64).wrapping_mul(FACTOR);
    for block in blocks {
        let mixed = fold(u64::from_le_bytes(*block).wrapping_mul(FACTOR)).wrapping_mul(FACTOR);
        hash = (hash ^ mixed).wrapping_mul(FACTOR);
    }
    if !tail.is_empty() {
        hash =
            (hash ^ tail.iter().rfold(0, |bits, byte| (bits << 8) | u64::from(*byte))).wrapping_mul(FACTOR);
    }
    fold(fold(hash).wrapping_mul(FACTOR))
}
