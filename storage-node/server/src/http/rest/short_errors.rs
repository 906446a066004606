//! Parses JSON with errors of a bounded size.
//!
//! If a string has the wrong type, the error of serde repeats all of it, with up to six bytes for each byte. No pool
//! counts that memory. So each string reaches its visitor with an error type that cuts its message.

use std::fmt::{self, Display, Write as _};

use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

const MAX_MESSAGE_BYTES: usize = 1024;

#[derive(Debug, Default, thiserror::Error)]
#[error("{0}")]
struct ShortError(String);

/// A deserializer, or one of the parts that it passes on.
struct Wrapper<T>(T);

pub(super) fn from_str<'a, T: Deserialize<'a>>(text: &'a str) -> serde_json::Result<T> {
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let value = T::deserialize(Wrapper(&mut deserializer))?;
    deserializer.end().map(|()| value)
}

/// The start of a message. The rest is never formatted.
pub(super) fn shortened(message: impl Display) -> String {
    let mut error = ShortError::default();
    if write!(error, "{message}").is_err() {
        error.0.push('…');
    }
    error.0
}

impl fmt::Write for ShortError {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let end = text.floor_char_boundary(MAX_MESSAGE_BYTES - self.0.len());
        self.0.push_str(text.get(..end).unwrap_or_default());
        if end == text.len() { Ok(()) } else { Err(fmt::Error) }
    }
}

impl de::Error for ShortError {
    fn custom<T: Display>(message: T) -> Self {
        Self(shortened(message))
    }
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Wrapper<D> {
    type Error = D::Error;

    // With a hint of the type, `serde_json` would build the error itself.
    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq
        tuple tuple_struct map struct identifier
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_any(Wrapper(visitor))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_option(Wrapper(visitor))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_newtype_struct(name, Wrapper(visitor))
    }

    /// Our enums are names without data.
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        let name = de::value::StringDeserializer::<ShortError>::new(String::deserialize(self)?);
        visitor.visit_enum(name).map_err(de::Error::custom)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.0.deserialize_ignored_any(visitor)
    }
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Wrapper<V> {
    type Value = V::Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(formatter)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<V::Value, E> {
        self.0.visit_str::<ShortError>(text).map_err(E::custom)
    }

    fn visit_borrowed_str<E: de::Error>(self, text: &'de str) -> Result<V::Value, E> {
        self.0.visit_borrowed_str::<ShortError>(text).map_err(E::custom)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<V::Value, E> {
        self.0.visit_bool(value)
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<V::Value, E> {
        self.0.visit_i64(value)
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<V::Value, E> {
        self.0.visit_u64(value)
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<V::Value, E> {
        self.0.visit_f64(value)
    }

    fn visit_unit<E: de::Error>(self) -> Result<V::Value, E> {
        self.0.visit_unit()
    }

    fn visit_none<E: de::Error>(self) -> Result<V::Value, E> {
        self.0.visit_none()
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        self.0.visit_some(Wrapper(deserializer))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        self.0.visit_newtype_struct(Wrapper(deserializer))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, elements: A) -> Result<V::Value, A::Error> {
        self.0.visit_seq(Wrapper(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(Wrapper(members))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Wrapper<S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Wrapper(deserializer))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Wrapper<A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(Wrapper(seed))
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Wrapper<A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(Wrapper(seed))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(Wrapper(seed))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::value::RawValue;

    use super::*;

    #[derive(Debug, PartialEq, serde::Deserialize)]
    enum Unit {
        Seconds,
    }

    #[derive(Debug, serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Input<'a> {
        #[serde(borrow)]
        value: Option<&'a RawValue>,
        ttl: Option<Vec<u64>>,
        unit: Option<Unit>,
    }

    #[test]
    fn valid_input_is_parsed_as_usual() {
        let input: Input<'_> = from_str(r#"{"value": {"a": 1e400}, "ttl": [1], "unit": "Seconds"}"#).unwrap();
        assert_eq!(input.value.unwrap().get(), r#"{"a": 1e400}"#);
        assert_eq!((input.ttl, input.unit), (Some(vec![1]), Some(Unit::Seconds)));
        assert!(from_str::<Input<'_>>("{} 1").is_err());
    }

    #[test]
    fn an_error_does_not_copy_a_long_string() {
        let long = format!("\"{}\"", "\x7f".repeat(1 << 20));
        for shape in ["X", r#"{"ttl": X}"#, r#"{"ttl": [X]}"#, "{X: 1}"] {
            let text = shape.replace('X', &long);
            let memory = allocation_counter::measure(|| drop(from_str::<Input<'_>>(&text).unwrap_err()));
            assert!(memory.bytes_max < 16 << 10, "{shape}: {} bytes", memory.bytes_max);
        }
        let error = from_str::<Input<'_>>(&format!(r#"{{"unit": {long}}}"#)).unwrap_err();
        assert!(error.to_string().len() < 2 * MAX_MESSAGE_BYTES);
    }
}
