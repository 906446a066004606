//! Keys and values that follow from their numbers, so that each read is checked without any memory.

use anyhow::{Context as _, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

const KEY_PREFIX: &str = "user:";
/// A value is `{"rank":1234567,"text":"…"}`. Only the rank changes with each write, so that an index has work.
const HEAD_BYTES: usize = r#"{"rank":1234567"#.len();
const TEXT_START: &str = r#","text":""#;
const TEXT_END: &str = r#""}"#;
pub const MIN_VALUE_BYTES: u64 = (HEAD_BYTES + TEXT_START.len() + TEXT_END.len()) as u64;

#[derive(Debug, Clone, Copy)]
pub struct Data {
    pub keys: u64,
    pub value_bytes: usize,
    /// Whether the steps over all keys take them in their order.
    pub is_sorted: bool,
}

/// A key has 21 bytes. Keys with consecutive numbers are far apart, so they arrive in a random order.
pub fn key(number: u64) -> Vec<u8> {
    format!("{KEY_PREFIX}{:016x}", position_of(number)).into()
}

fn position_of(number: u64) -> u64 {
    SmallRng::seed_from_u64(number).next_u64()
}

/// A key of another type that is stored beside this one.
pub fn neighbour(key: &[u8], name: &str) -> Vec<u8> {
    [key, b":", name.as_bytes()].concat()
}

impl Data {
    pub fn random_key(self) -> Vec<u8> {
        key(rand::random_range(0..self.keys))
    }

    /// The numbers of all keys.
    pub fn numbers(self) -> Box<dyn Iterator<Item = u64>> {
        if !self.is_sorted {
            return Box::new(0..self.keys);
        }
        let mut numbers = Vec::from_iter(0..self.keys);
        numbers.sort_by_cached_key(|number| position_of(*number));
        Box::new(numbers.into_iter())
    }

    /// LZ4 cannot compress it.
    pub fn value(self, key: &[u8]) -> anyhow::Result<Vec<u8>> {
        let seed = key.strip_prefix(KEY_PREFIX.as_bytes()).context("a key is not one of the benchmark")?;
        let text_bytes = self.value_bytes - MIN_VALUE_BYTES as usize;
        let mut random = vec![0; text_bytes.div_ceil(4) * 3];
        SmallRng::seed_from_u64(u64::from_str_radix(str::from_utf8(seed)?, 16)?).fill_bytes(&mut random);
        let text = &BASE64_STANDARD.encode(random)[..text_bytes];
        let rank = rand::random_range(1_000_000..10_000_000);
        Ok(format!(r#"{{"rank":{rank}{TEXT_START}{text}{TEXT_END}"#).into())
    }

    pub fn check(self, key: &[u8], found: &[u8]) -> anyhow::Result<()> {
        let is_right = found.get(HEAD_BYTES..) == self.value(key)?.get(HEAD_BYTES..);
        ensure!(is_right, "{} has a wrong value", String::from_utf8_lossy(key));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sorted_load_has_all_keys_in_their_order() {
        let mut keys = Vec::from_iter((0..100).map(key));
        keys.sort();
        let numbers = Vec::from_iter(Data { keys: 100, value_bytes: 100, is_sorted: true }.numbers());
        assert_eq!(Vec::from_iter(numbers.into_iter().map(key)), keys);
    }

    #[test]
    fn a_value_is_json_of_the_exact_size_and_belongs_to_one_key() {
        let data = Data { keys: 2, value_bytes: 101, is_sorted: false };
        let value = data.value(&key(0)).unwrap();
        assert_eq!((key(0).len(), value.len()), (21, 101));
        assert!(serde_json::from_slice::<serde_json::Value>(&value).unwrap()["rank"].is_number());
        data.check(&key(0), &value).unwrap();
        assert!(data.check(&key(1), &value).is_err() && data.check(&key(0), &value[..100]).is_err());
    }
}
