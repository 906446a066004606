//! The former names of settings. They are rejected, and the error has the new name.

use super::ConfigError;

/// Each former name with the new one.
const RENAMED: [(&str, &str); 6] = [
    ("disk_nearly_full_percent", "min_free_disk_percent"),
    ("log_buffer_bytes", "raft_log_buffer_bytes"),
    ("max_waiting_write_bytes", "max_pending_write_bytes"),
    ("recent_entries_bytes", "raft_entry_cache_bytes"),
    ("resp_socket", "redis_socket"),
    ("sleep_after", "hibernate_after"),
];

/// The only former name that still works, as an alias of `TRILITH_REDIS_SOCKET`.
pub const RESP_SOCKET_VARIABLE: &str = "TRILITH_RESP_SOCKET";

/// The new name of a setting, if it was renamed.
pub fn new_name(name: &str) -> Option<&'static str> {
    RENAMED.iter().find(|(old, _)| *old == name).map(|(_, new)| *new)
}

/// Rejects the former names of flags and environment variables. Otherwise such a variable would be
/// ignored silently.
pub fn check(arguments: &[String], is_set: impl Fn(&str) -> bool) -> Result<(), ConfigError> {
    let flag = |name: &str| format!("--{}", name.replace('_', "-"));
    let variable = |name: &str| format!("TRILITH_{}", name.to_uppercase());
    for (old, new) in RENAMED {
        if arguments.iter().any(|argument| argument.split('=').next() == Some(&flag(old))) {
            return Err(ConfigError::Renamed { old: flag(old), new: flag(new) });
        }
        if variable(old) != RESP_SOCKET_VARIABLE && is_set(&variable(old)) {
            return Err(ConfigError::Renamed { old: variable(old), new: variable(new) });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::config::{file, known_names};

    #[test]
    fn a_former_name_in_a_file_is_rejected_with_the_new_one() {
        for (old, new) in RENAMED {
            assert!(known_names().iter().any(|name| name == new), "{new} is not a setting");
            let error = file::parse(Path::new("node.yaml"), &format!("{old}: 1")).unwrap_err().to_string();
            assert!(error.ends_with(&format!("did you mean {new:?}?")), "{error}");
        }
    }

    #[test]
    fn former_flags_and_variables_are_rejected_with_the_new_names() {
        let error = |argument: &str, variable: &str| {
            check(&[argument.to_owned()], |name| name == variable).err().map(|error| error.to_string())
        };
        for flag in ["--sleep-after", "--sleep-after=1s"] {
            assert_eq!(error(flag, "").unwrap(), "--sleep-after was renamed: use --hibernate-after");
        }
        assert_eq!(
            error("", "TRILITH_SLEEP_AFTER").unwrap(),
            "TRILITH_SLEEP_AFTER was renamed: use TRILITH_HIBERNATE_AFTER"
        );
        assert_eq!(error("--raft-log-buffer-bytes", RESP_SOCKET_VARIABLE), None);
    }
}
