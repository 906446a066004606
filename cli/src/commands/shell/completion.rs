//! TAB completion: commands and flags from the grammar, tables and keys from the cluster.

use std::time::Duration;

use bytes::Bytes;
use proto::v1::ListTablesRequest;
use trilith_client::ScanOptions;

use super::grammar::{self, BUILT_IN, UNSUPPORTED};
use crate::arguments::Global;

/// How long a completion waits for the cluster.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of suggested keys.
const MAX_KEYS: u64 = 50;
/// Commands whose first argument is a key.
const KEY_COMMANDS: [&str; 6] = ["get", "put", "patch", "delete", "exists", "scan"];

/// Completes words of a line.
pub struct Completion {
    global: Global,
    grammar: clap::Command,
}

/// The candidates for a word.
#[derive(Debug, PartialEq, Eq)]
enum Candidates {
    /// A fixed list.
    Fixed(Vec<String>),
    /// The names of all tables.
    Table,
    /// The keys of this table, or of the selected one.
    Key(Option<String>),
}

impl Completion {
    /// Creates a completion with the settings of the session.
    pub fn new(global: &Global) -> Self {
        let mut grammar = grammar::command();
        grammar.build();
        Self { global: global.clone(), grammar }
    }

    /// Completes the last word of a line. Returns the offset of the word, and for each candidate
    /// the text to display and the text to insert.
    pub async fn complete(&self, typed: &str) -> (usize, Vec<(String, String)>) {
        let from = typed.rfind(char::is_whitespace).map_or(0, |at| at + 1);
        let (before, begun) = typed.split_at_checked(from).unwrap_or((typed, ""));
        // There is no completion inside quotes.
        let Some(words) = shlex::split(before) else { return (typed.len(), Vec::new()) };
        let candidates = match self.candidates(&words, begun) {
            Candidates::Fixed(names) => names,
            Candidates::Table => self.tables().await,
            Candidates::Key(table) => self.keys(table.as_deref(), begun).await,
        };
        let matching = candidates.into_iter().filter(|name| name.starts_with(begun)).filter_map(|name| {
            let quoted = shlex::try_quote(&name).ok()?.into_owned();
            Some((name, quoted + " "))
        });
        (from, matching.collect())
    }

    fn candidates(&self, words: &[String], partial_word: &str) -> Candidates {
        let last = words.last().map(String::as_str);
        if matches!(last, Some("-t" | "--table")) || (words.len() == 1 && last == Some("use")) {
            return Candidates::Table;
        }
        let mut command = &self.grammar;
        let mut positional = 0;
        let mut is_flag_value = false;
        for word in words {
            if std::mem::replace(&mut is_flag_value, takes_value(command, word)) {
                continue;
            }
            match command.find_subcommand(word) {
                Some(found) => command = found,
                None => positional += usize::from(!word.starts_with('-')),
            }
        }
        if is_flag_value {
            return Candidates::Fixed(Vec::new());
        }
        if partial_word.starts_with('-') {
            let flags = command.get_arguments().filter_map(|arg| arg.get_long());
            return Candidates::Fixed(flags.map(|name| format!("--{name}")).collect());
        }
        let names = |command: &clap::Command| -> Vec<String> {
            let names = command.get_subcommands().map(|command| command.get_name().to_owned());
            names.filter(|name| !UNSUPPORTED.contains(&name.as_str())).collect()
        };
        let top_level = words.first().map(|word| {
            // An alias is completed like its command.
            self.grammar.find_subcommand(word).map_or(word.as_str(), clap::Command::get_name)
        });
        match top_level {
            None => {
                let mut all = names(&self.grammar);
                all.extend(BUILT_IN.map(|(name, _)| name.to_owned()));
                Candidates::Fixed(all)
            }
            Some("help") if words.len() == 1 => Candidates::Fixed(names(&self.grammar)),
            _ if command.has_subcommands() => Candidates::Fixed(names(command)),
            Some("table")
                if positional == 0 && matches!(command.get_name(), "describe" | "alter" | "drop") =>
            {
                Candidates::Table
            }
            Some(name) if KEY_COMMANDS.contains(&name) && positional == 0 => {
                let mut flags = words.windows(2).filter_map(|pair| match pair {
                    [flag, name] if flag == "-t" || flag == "--table" => Some(name.clone()),
                    _ => None,
                });
                Candidates::Key(flags.next_back())
            }
            _ => Candidates::Fixed(Vec::new()),
        }
    }

    async fn tables(&self) -> Vec<String> {
        let ask = async {
            let admin = self.global.connect().await?.admin();
            admin.list_tables(ListTablesRequest {}).await
        };
        match tokio::time::timeout(COMPLETION_TIMEOUT, ask).await {
            Ok(Ok(found)) => found.tables.into_iter().map(|table| table.name).collect(),
            _ => Vec::new(),
        }
    }

    /// Keys with this prefix that can be typed. Keys with control characters or bytes that are not
    /// UTF-8 are omitted.
    async fn keys(&self, table: Option<&str>, partial_word: &str) -> Vec<String> {
        let options = ScanOptions {
            prefix: Bytes::copy_from_slice(partial_word.as_bytes()),
            limit: Some(MAX_KEYS),
            keys_only: true,
            stale: true,
            ..ScanOptions::default()
        };
        let ask = async {
            let client = self.global.connect().await?;
            let mut scan = client.table(table.unwrap_or(&self.global.table)).scan(options);
            scan.next_page().await.transpose()
        };
        let Ok(Ok(Some(page))) = tokio::time::timeout(COMPLETION_TIMEOUT, ask).await else {
            return Vec::new();
        };
        let typed = page.items.into_iter().filter_map(|item| String::from_utf8(item.key.to_vec()).ok());
        typed.filter(|key| !key.chars().any(char::is_control)).collect()
    }
}

/// Whether a word is a flag whose value is the next word.
fn takes_value(command: &clap::Command, word: &str) -> bool {
    command.get_arguments().any(|arg| {
        let long = arg.get_long().is_some_and(|long| word.strip_prefix("--") == Some(long));
        let short = arg.get_short().is_some_and(|short| word.strip_prefix('-') == Some(&short.to_string()));
        (long || short) && arg.get_action().takes_values()
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::commands::Arguments;

    fn wanted(line: &str) -> Candidates {
        let global = Arguments::try_parse_from(["trilith", "ping"]).unwrap().global;
        let from = line.rfind(' ').map_or(0, |at| at + 1);
        let words = shlex::split(&line[..from]).unwrap();
        Completion::new(&global).candidates(&words, &line[from..])
    }

    fn names(line: &str) -> Vec<String> {
        match wanted(line) {
            Candidates::Fixed(names) => names,
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn candidates_depend_on_the_position() {
        let first = names("");
        assert!(
            ["put", "scan", "use", "help", "exit"].iter().all(|name| first.contains(&(*name).to_owned()))
        );
        assert!(!first.contains(&"shell".to_owned()) && !first.contains(&"dev".to_owned()));
        assert!(names("table ").contains(&"create".to_owned()));
        assert!(names("help ").contains(&"put".to_owned()));
        assert!(names("put --").contains(&"--if-absent".to_owned()));
        assert_eq!(names("put k "), Vec::<String>::new());
        for line in ["use ", "get -t ", "table drop ", "table describe o", "cluster partitions -t "] {
            assert_eq!(wanted(line), Candidates::Table, "{line}");
        }
        for line in ["get ", "put u", "scan a", "delete ", "rm "] {
            assert_eq!(wanted(line), Candidates::Key(None), "{line}");
        }
        assert_eq!(names("get -o "), Vec::<String>::new());
        assert_eq!(wanted("get -t orders o"), Candidates::Key(Some("orders".to_owned())));
    }
}
