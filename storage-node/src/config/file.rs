//! Settings from a YAML file.

use std::path::Path;

use serde_yaml::{Mapping, Value};

use super::{ConfigError, Settings, known_names};

/// The minimum similarity, from 0 to 1, for a name to be suggested instead of an unknown one.
const MIN_SIMILARITY: f64 = 0.7;

/// Reads a configuration file.
pub fn read(path: &Path) -> Result<Settings, ConfigError> {
    let text = std::fs::read_to_string(path)
        .map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })?;
    parse(path, &text)
}

/// Parses the text of a configuration file. An unknown name is an error, because otherwise a
/// misspelled setting would be ignored silently. Each value is parsed separately, so that an error
/// can name its setting.
pub fn parse(path: &Path, text: &str) -> Result<Settings, ConfigError> {
    let path = || path.to_owned();
    let entries = match serde_yaml::from_str(text) {
        Ok(Value::Null) => return Ok(Settings::default()),
        Ok(Value::Mapping(entries)) => entries,
        Ok(_) => return Err(ConfigError::NotSettings { path: path() }),
        Err(source) => return Err(ConfigError::Malformed { path: path(), source }),
    };
    let known = known_names();
    let mut settings = Settings::default();
    for (name, value) in entries {
        let Value::String(name) = name else {
            return Err(ConfigError::NotSettings { path: path() });
        };
        if !known.contains(&name) {
            let nearest = nearest(&name, &known);
            return Err(ConfigError::UnknownName { path: path(), name, nearest });
        }
        let alone = Mapping::from_iter([(Value::String(name.clone()), value)]);
        match serde_yaml::from_value::<Settings>(Value::Mapping(alone)) {
            Ok(one) => settings = settings.or(one),
            Err(source) => return Err(ConfigError::BadValue { path: path(), name, source }),
        }
    }
    Ok(settings)
}

/// The most similar known name.
pub fn nearest(name: &str, known: &[String]) -> Option<String> {
    let name = name.replace('-', "_");
    let likeness = |candidate: &String| strsim::jaro_winkler(&name, candidate);
    let best = known.iter().max_by(|a, b| likeness(a).total_cmp(&likeness(b)))?;
    (likeness(best) >= MIN_SIMILARITY).then(|| best.clone())
}
