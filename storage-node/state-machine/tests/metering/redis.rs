//! Redis commands from their syntax in `syntax.txt`.

use bytes::Bytes;
use internal::{CommandLine, ExecuteEnvironment, ExecuteRequest, PartitionRequest};
use redis_commands::memory::MemoryStore;
use redis_commands::{Reply, rdb};
use state_machine::partition::execution;

use crate::Generator;
use crate::arguments::{Arguments, OTHER_PREFIX, OWN_PREFIX};
use crate::table::{MAX_VALUE_BYTES, SCRIPT, script_digest};

/// The keys of all types.
pub const KEYS: [&str; 6] = ["$S", "$H", "$L", "$T", "$Z", "$X"];

/// The names of all commands and subcommands.
pub fn declared() -> Vec<String> {
    let names =
        redis_commands::all().chain([&execution::WATCH]).flat_map(|command| match command.subcommands {
            [] => vec![command.name.to_owned()],
            all => all.iter().map(|(name, _)| format!("{} {name}", command.name)).collect(),
        });
    names.collect()
}

pub fn generators() -> Vec<Generator> {
    let mut all = Vec::new();
    for line in include_str!("syntax.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (names, rest) = line.split_once(':').unwrap();
        let keys = if rest.contains("$K") { &KEYS[..] } else { &[""] };
        for name in names.split(' ') {
            all.extend(keys.iter().map(|key| generator(format!("{name}{}", rest.replace("$K", key)))));
        }
    }
    all
}

/// A command of the user, or a transaction with several.
pub fn request(lines: Vec<Vec<Bytes>>) -> PartitionRequest {
    let environment = ExecuteEnvironment {
        any_keys: true,
        max_key_bytes: 4 << 10,
        max_value_bytes: MAX_VALUE_BYTES,
        user: "user".to_owned(),
        readable: vec![OWN_PREFIX.into()],
        writable: vec![OWN_PREFIX.into()],
        ..ExecuteEnvironment::default()
    };
    let request = ExecuteRequest {
        atomic: lines.len() > 1,
        commands: lines.into_iter().map(|words| CommandLine { words }).collect(),
        must_advance: true,
        environment: Some(environment),
        ..ExecuteRequest::default()
    };
    request.into()
}

pub fn expand(syntax: &str, arguments: &mut Arguments) -> Vec<Bytes> {
    let mut words = Vec::new();
    // Every second part is in brackets.
    for (index, part) in syntax.split(['[', ']']).enumerate() {
        for _ in 0..if index % 2 == 1 { arguments.repetitions } else { 1 } {
            words.extend(part.split_whitespace().map(|word| match word.strip_prefix("$=") {
                Some(kind) => dump(kind, arguments),
                None if word == "$~" => compressed_list(arguments.repetitions),
                None => expand_word(word, arguments).into(),
            }));
        }
    }
    words
}

fn generator(syntax: String) -> Generator {
    let words: Vec<&str> = syntax.split(' ').collect();
    let has_subcommands =
        redis_commands::find(words[0].as_bytes()).is_some_and(|command| !command.subcommands.is_empty());
    Generator {
        name: words[..=usize::from(has_subcommands)].join(" "),
        syntax: syntax.clone(),
        generate: Box::new(move |arguments| {
            // A command without repeated words is repeated in a transaction.
            let count = if syntax.contains('[') { 1 } else { arguments.repetitions.min(4) };
            request((0..count).map(|_| expand(&syntax, arguments)).collect())
        }),
    }
}

fn dump(kind: &str, arguments: &mut Arguments) -> Bytes {
    let syntax = match kind {
        "S" => "set k $e",
        "H" => "hset k [$e v]",
        "L" => "rpush k [$e]",
        "T" => "sadd k [$e]",
        "Z" => "zadd k [1 $e]",
        _ => "xadd k * [f $e]",
    };
    let mut store = MemoryStore::default();
    store.run(MemoryStore::environment(None), &expand(syntax, arguments)).unwrap();
    let Reply::Bulk(payload) = store.run_line("dump k") else { panic!("{syntax} has no dump") };
    payload
}

/// DUMP does not compress. This is a listpack of zeros in LZF, where each reference repeats 132 of them.
fn compressed_list(references: usize) -> Bytes {
    let length = 9 + 264 * references as u32;
    let compressed =
        [&[7], &length.to_le_bytes()[..], &[255, 255, 0, 1], &[0xe0, 255, 1].repeat(references), &[0, 255]]
            .concat();
    let mut payload = vec![18, 1, 2, 0xc3];
    rdb::put_length(&mut payload, compressed.len() as u64);
    rdb::put_length(&mut payload, length.into());
    payload.extend(compressed);
    let payload = rdb::dump_payload(payload);
    let words = ["RESTORE".into(), "k".into(), "0".into(), payload.clone()];
    assert_eq!(MemoryStore::default().run(MemoryStore::environment(None), &words), Ok(Reply::OK));
    payload
}

fn expand_word(word: &str, arguments: &mut Arguments) -> String {
    let (before, rest) = match word.split_once('$') {
        None => return word.to_owned(),
        Some((_, "script")) => return SCRIPT.to_owned(),
        Some((_, "digest")) => return script_digest(),
        Some(parts) => parts,
    };
    let (name, rest) = rest.split_at(1);
    let shape = arguments.shape;
    let value = match name {
        "S" | "H" | "L" | "T" | "Z" | "X" | "N" | "Y" => shape.key(name),
        "D" => arguments.new_key(),
        "O" => format!("{OTHER_PREFIX}{}", if rest.is_empty() { "0" } else { "" }),
        "e" => arguments.new_element(),
        "m" | "g" => shape.element(0),
        "n" => arguments.count().to_string(),
        "i" => arguments.index().to_string(),
        "o" => arguments.offset().to_string(),
        "p" => arguments.pattern(),
        "#" => arguments.repetitions.to_string(),
        "-" => String::new(),
        _ => panic!("${name} has no meaning"),
    };
    format!("{before}{value}{}", expand_word(rest, arguments))
}
