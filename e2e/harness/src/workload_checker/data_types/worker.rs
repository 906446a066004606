//! A client that is the only writer of its keys. It visits them in turn, compares all elements with the
//! model, and makes the next change. So each change is verified one round later.
//!
//! After a write with an unknown outcome, the key must be as before or as after it. If it is as before, the
//! write may still be applied. So the worker continues with a new key, and deletes the old one.

use std::sync::Arc;
use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::time::sleep;

use super::Shared;
use super::link::{Failure, Link};
use super::model::{self, CITIES, Element, Kind, Size};

/// The pause after each step, which keeps the load moderate.
const PAUSE: Duration = Duration::from_millis(100);
/// The maximum number of errors and violations in a report.
const MAX_REPORTED: usize = 20;
/// The characters of a word in a message. They include its number.
const SHOWN_CHARACTERS: usize = 40;

pub struct Worker {
    link: Link,
    shared: Arc<Shared>,
    number: u64,
    random: StdRng,
    /// The number of writes that it has attempted.
    writes: u64,
}

/// A key, and what it must contain.
struct Key {
    kind: Kind,
    size: Size,
    prefix: String,
    /// The end of the name.
    generation: u64,
    elements: Vec<Element>,
    unknown: Option<UnknownWrite>,
    /// The previous name, until it is deleted.
    abandoned: Option<String>,
}

struct UnknownWrite {
    /// The elements if it was applied.
    elements: Vec<Element>,
    /// The connection ended, which has not counted as a failure yet.
    was_closed: bool,
}

impl Worker {
    pub fn new(link: Link, shared: Arc<Shared>, seed: u64, number: u64) -> Self {
        Self { link, shared, number, random: StdRng::seed_from_u64(seed.wrapping_add(number)), writes: 0 }
    }

    /// Changes a key of each data type and size until the load is stopped, and verifies them once more.
    pub async fn run(mut self, kinds: &'static [Kind]) {
        let mut keys = Vec::new();
        for kind in kinds {
            for (index, size) in Size::ALL.into_iter().enumerate() {
                keys.push(Key::new(*kind, size, format!("{}/{}-{index}", self.number, kind.name())));
            }
        }
        let shared = Arc::clone(&self.shared);
        while !shared.stop.is_cancelled() {
            for key in &mut keys {
                let running = shared.steps.read().await;
                let result = self.step(key).await;
                drop(running);
                if let Err(failure) = result {
                    self.record_failure(key, failure);
                }
                sleep(PAUSE).await;
            }
        }
        for key in &mut keys {
            while let Err(failure) = self.verify(key).await {
                self.record_failure(key, failure);
                sleep(PAUSE).await;
            }
        }
    }

    async fn step(&mut self, key: &mut Key) -> Result<(), Failure> {
        self.verify(key).await?;
        self.writes += 1;
        let name = key.name();
        let before = key.elements.clone();
        let change = model::next_change((key.kind, key.size), &name, before, self.writes, &mut self.random);
        let result = self.link.write(&name, &change).await;
        match &result {
            Ok(()) => {
                key.elements = change.elements;
                self.shared.report.lock().acknowledged += 1;
            }
            Err(Failure::Rejected(_)) => {}
            Err(failure) => {
                let was_closed = matches!(failure, Failure::Closed);
                key.unknown = Some(UnknownWrite { elements: change.elements, was_closed });
            }
        }
        result
    }

    async fn verify(&mut self, key: &mut Key) -> Result<(), Failure> {
        if let Some(abandoned) = &key.abandoned {
            self.link.delete(abandoned).await?;
            key.abandoned = None;
        }
        let name = key.name();
        let found = self.link.read(key.kind, &name).await?;
        match key.unknown.take() {
            Some(write) if found == write.elements => {
                if write.was_closed {
                    self.record_error(format!("{name}: a write was executed, but got no reply"));
                }
                key.elements = found;
            }
            _ if found != key.elements => {
                self.record_violation(format!("{name} {}", difference(&found, &key.elements)));
                // The key stays, as evidence.
                key.start_again();
                return Ok(());
            }
            Some(_) => {
                key.abandoned = Some(name);
                key.start_again();
                return Ok(());
            }
            None => {}
        }
        let indexed = self.link.indexed_cities(&name).await?;
        let expected = key.cities();
        if indexed != expected {
            self.record_violation(format!("the index has {name} in {indexed:?}, not in {expected:?}"));
        } else if !key.elements.is_empty() {
            *self.shared.report.lock().verified.entry(key.kind.name().to_owned()).or_default() += 1;
        }
        Ok(())
    }

    fn record_failure(&self, key: &Key, failure: Failure) {
        match failure {
            // A node may not know the user or the table yet.
            _ if self.writes == 0 => eprintln!("{} cannot be read yet: {failure:?}", key.name()),
            Failure::Closed => self.shared.report.lock().reconnects += 1,
            Failure::Rejected(why) | Failure::Unknown(why) => {
                self.record_error(format!("{}: {why}", key.name()));
            }
        }
    }

    fn record_error(&self, error: String) {
        let mut report = self.shared.report.lock();
        report.failed_requests += 1;
        push_bounded(&mut report.errors, error);
    }

    fn record_violation(&self, violation: String) {
        push_bounded(&mut self.shared.report.lock().violations, violation);
    }
}

impl Key {
    fn new(kind: Kind, size: Size, prefix: String) -> Self {
        Self { kind, size, prefix, generation: 0, elements: Vec::new(), unknown: None, abandoned: None }
    }

    fn name(&self) -> String {
        format!("{}/{}", self.prefix, self.generation)
    }

    fn start_again(&mut self) {
        self.generation += 1;
        self.elements.clear();
    }

    /// The cities for which the index must find it.
    fn cities(&self) -> Vec<&'static str> {
        let text = self.elements.concat().concat();
        CITIES.into_iter().filter(|city| text.contains(*city)).collect()
    }
}

/// Describes the first element that differs.
fn difference(found: &[Element], expected: &[Element]) -> String {
    let index = found.iter().zip(expected).take_while(|(found, expected)| found == expected).count();
    let show = |elements: &[Element]| -> Vec<String> {
        let words = elements.get(index).into_iter().flatten();
        words.map(|word| word.chars().take(SHOWN_CHARACTERS).collect()).collect()
    };
    format!(
        "has {} elements, expected {}; element {index} is {:?}, expected {:?}",
        found.len(),
        expected.len(),
        show(found),
        show(expected)
    )
}

/// The log has all messages, with their times.
fn push_bounded(messages: &mut Vec<String>, message: String) {
    eprintln!("{:.3} {message}", k8s_openapi::jiff::Timestamp::now());
    if messages.len() < MAX_REPORTED {
        messages.push(message);
    }
}
