//! Settings in a YAML file.

use std::fmt;
use std::path::Path;

use serde::de::{Deserializer as _, IgnoredAny, MapAccess, Visitor};
use serde_yaml::{Mapping, Value};

use super::{ConfigError, DECLARATIONS, Declaration, Settings};

const NOT_SETTINGS: &str =
    "it is not a list of settings: write one `name: value` per line, such as `name: node-1`";

pub(crate) fn read(path: &Path) -> Result<Settings, ConfigError> {
    let text =
        std::fs::read_to_string(path).map_err(|error| format!("cannot read the configuration file: {error}"));
    text.and_then(|text| parse(&text)).map_err(|reason| ConfigError::File { path: path.to_owned(), reason })
}

/// An unknown name is an error, because otherwise a misspelled setting would be ignored silently.
pub(crate) fn parse(text: &str) -> Result<Settings, String> {
    let entries = match serde_yaml::from_str(text).map_err(|error| error.to_string())? {
        Value::Null => return Ok(Settings::default()),
        Value::Mapping(entries) => entries,
        _ => return Err(NOT_SETTINGS.to_owned()),
    };
    let mut settings = Settings::default();
    for (name, value) in serde_yaml::Deserializer::from_str(text)
        .deserialize_map(NumbersAsText(entries))
        .map_err(|error| error.to_string())?
    {
        let setting =
            Declaration::find(name.as_str().ok_or(NOT_SETTINGS)?).map_err(|error| error.to_string())?;
        if !value.is_null() {
            let set = text_of(&value).and_then(|text| (setting.set)(&mut settings, &text));
            set.map_err(|why| format!("{}: {why}", setting.name))?;
        }
    }
    Ok(settings)
}

/// Replaces each number by its text in the file. Otherwise the zone `1.10` would become `1.1`.
struct NumbersAsText(Mapping);

impl<'de> Visitor<'de> for NumbersAsText {
    type Value = Mapping;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("settings")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut file: A) -> Result<Mapping, A::Error> {
        for value in self.0.values_mut() {
            file.next_key::<IgnoredAny>()?;
            *value = if value.is_number() { Value::String(file.next_value()?) } else { file.next_value()? };
        }
        Ok(self.0)
    }
}

/// The text of a file with these settings.
pub(crate) fn print(settings: &Settings) -> String {
    let entries = DECLARATIONS.iter().filter_map(|setting| {
        let text = (setting.get)(settings)?;
        let number = text.parse::<u64>().ok().filter(|number| number.to_string() == text);
        Some((setting.name.into(), number.map_or(Value::String(text), Value::from)))
    });
    serde_yaml::to_string(&entries.collect::<Mapping>()).expect("texts and numbers are valid YAML")
}

/// A value as it is written on the command line. Some YAML parsers read a bare `off` as false.
fn text_of(value: &Value) -> Result<String, String> {
    match value {
        Value::Bool(on) => Ok(if *on { "on" } else { "off" }.to_owned()),
        Value::String(text) => Ok(text.clone()),
        Value::Sequence(list) => Ok(list.iter().map(text_of).collect::<Result<Vec<_>, _>>()?.join(",")),
        _ => Err("the value must be a text, a number or a list of texts".to_owned()),
    }
}
