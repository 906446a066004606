//! The writes of the other user. Small changes of the watched keys share log entries with large changes of others.

use bytes::{Bytes, BytesMut};
use redis_commands::reply::{Reply, Version};
use sha2::{Digest as _, Sha256};

use super::cluster::OWN_TABLE;

/// The user may read the keys and channels of `default` with this prefix.
pub(crate) const OWN: &str = "own/";
pub(crate) const FOREIGN: &str = "other/";
/// The key and channel of narrow uses, without its prefix.
pub(crate) const WATCHED_KEY: &str = "{a}key";

const LARGE_VALUE_BYTES: usize = 128 << 10;
/// The largest entry has one foreign value of this size, and many small keys of the user.
const LARGEST_VALUE_BYTES: usize = 2 << 20;
const SMALL_KEYS: usize = 2_000;
/// This many large values exceed the allowances of all partitions.
const REPETITIONS: usize = 32;

/// Each way to store or send a value. `KEY` is the beginning of a key with a tag.
const TEMPLATES: [&[&str]; 10] = [
    &["set KEYstring VALUE"],
    &["rename KEYstring KEYrenamed", "rename KEYrenamed KEYstring"],
    &["set KEYdeleted VALUE", "del KEYdeleted"],
    &["set KEYexpired VALUE px 1"],
    &["del KEYhash", "hset KEYhash field VALUE"],
    &["rpush KEYlist VALUE", "ltrim KEYlist -1 -1"],
    &["xadd KEYstream maxlen 1 * field VALUE"],
    &["publish KEYchannel VALUE"],
    &["spublish KEYchannel VALUE"],
    &["eval redis.call('publish',KEYS[1],ARGV[1]) 1 KEYchannel VALUE"],
];

/// Encoded Redis commands.
#[derive(Default)]
pub(crate) struct RedisPipeline(pub BytesMut);

/// Items that fill several pages, in both tables.
pub(crate) fn initial_items() -> RedisPipeline {
    let mut pipeline = RedisPipeline::default();
    let value = value(LARGE_VALUE_BYTES);
    for number in 0..REPETITIONS {
        pipeline.add(vec!["set".into(), format!("{OWN}{{a}}item{number}").into(), value.clone()]);
    }
    pipeline.add_line(&format!("select {OWN_TABLE}"));
    (0..SMALL_KEYS).for_each(|number| pipeline.add_line(&format!("set item{number} {{}}")));
    pipeline
}

/// Each template with a small value, for the keys with this prefix.
pub(crate) fn small(prefix: &str) -> RedisPipeline {
    let mut pipeline = RedisPipeline::default();
    for template in TEMPLATES {
        pipeline.add_template(template, &format!("{prefix}{{a}}"), &Bytes::from("small"));
        pipeline.add_small_changes(prefix);
    }
    pipeline
}

/// Each template with a large value, for keys of both users in both partitions.
pub(crate) fn large() -> RedisPipeline {
    let mut pipeline = RedisPipeline::default();
    let mut words = vec!["mset".into(), format!("{FOREIGN}{{a}}largest").into(), value(LARGEST_VALUE_BYTES)];
    words.extend((0..SMALL_KEYS).flat_map(|number| [format!("{OWN}{{a}}small{number}").into(), "1".into()]));
    pipeline.add(words);
    let value = value(LARGE_VALUE_BYTES);
    for template in TEMPLATES {
        for prefix in [OWN, FOREIGN] {
            pipeline.add_line("multi");
            pipeline.add_template(template, &format!("{prefix}{{a}}"), &value);
            pipeline.add_small_changes(OWN);
            pipeline.add_line("exec");
        }
        pipeline.add_template(template, &format!("{FOREIGN}{{b}}"), &value);
    }
    pipeline
}

/// Each single command of the templates many times, with its template as the name. It needs the keys of [`large`].
pub(crate) fn repeated() -> impl Iterator<Item = (String, RedisPipeline)> {
    let value = value(LARGE_VALUE_BYTES);
    TEMPLATES.into_iter().map(move |template| {
        let mut pipeline = RedisPipeline::default();
        for _ in 0..REPETITIONS {
            pipeline.add_template(template, &format!("{OWN}{{a}}"), &value);
        }
        (template.join("; "), pipeline)
    })
}

impl RedisPipeline {
    pub(crate) fn add(&mut self, words: Vec<Bytes>) {
        Reply::Array(words.into_iter().map(Reply::Bulk).collect()).write(Version::Resp2, &mut self.0);
    }

    pub(crate) fn add_line(&mut self, line: &str) {
        self.add(line.split(' ').map(|word| word.to_owned().into()).collect());
    }

    fn add_template(&mut self, template: &[&str], key: &str, value: &Bytes) {
        for line in template {
            let word = |word: &str| match word.strip_prefix("KEY") {
                Some(name) => format!("{key}{name}").into(),
                None if word == "VALUE" => value.clone(),
                None => word.to_owned().into(),
            };
            self.add(line.split(' ').map(word).collect());
        }
    }

    fn add_small_changes(&mut self, prefix: &str) {
        self.add_line(&format!("incr {prefix}{WATCHED_KEY}"));
        self.add_line(&format!("publish {prefix}{WATCHED_KEY} small"));
        self.add_line(&format!("spublish {prefix}{WATCHED_KEY} small"));
    }
}

/// Text that compresses badly, so that it counts towards a quota.
fn value(bytes: usize) -> Bytes {
    let digests = (0_u32..).flat_map(|number| Sha256::digest(number.to_be_bytes()));
    digests.map(|byte| b'A' + byte % 26).take(bytes).collect()
}
