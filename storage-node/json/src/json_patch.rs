//! JSON Patch (RFC 6902): a list of operations that is applied atomically.

use serde::Deserialize;

use super::patch::{PatchError, encode};
use super::path::resolve_index;
use super::pointer::{Pointer, Token};
use super::text::{Json, Kind, MAX_DEPTH, excerpt};
use super::tree::{Tree, TreeBudget};
use super::work;

/// The most operations of a patch.
pub(crate) const MAX_OPERATIONS: usize = 1_000;
/// The most bytes that the operations of one patch may read and move in total. This takes about 0.2
/// seconds.
const MAX_WORK_BYTES: usize = 512 << 20;
/// The bytes that moving one array element counts as.
const ELEMENT_MOVE_BYTES: usize = 32;

/// A parsed patch.
#[derive(Debug)]
pub struct JsonPatch<'a> {
    operations: Vec<Operation<'a>>,
}

#[derive(Debug)]
enum Operation<'a> {
    Add { path: Pointer, value: Json<'a> },
    Remove { path: Pointer },
    Replace { path: Pointer, value: Json<'a> },
    Move { from: Pointer, path: Pointer },
    Copy { from: Pointer, path: Pointer },
    Test { path: Pointer, value: Json<'a> },
}

/// The JSON form of an operation. Unknown members are ignored, as RFC 6902 requires.
#[derive(Deserialize)]
struct RawOperation {
    op: String,
    path: String,
    from: Option<String>,
}

impl<'a> JsonPatch<'a> {
    /// Parses a patch. An error contains the index of the invalid operation, from 0.
    pub fn parse(patch: &'a [u8]) -> Result<Self, String> {
        let json = Json::parse(patch).map_err(|error| format!("the patch is not JSON: {error}"))?;
        if json.kind() != Kind::Array {
            return Err("a JSON patch is an array of operations".to_owned());
        }
        let mut operations = Vec::new();
        for (index, operation) in json.elements().enumerate() {
            if index == MAX_OPERATIONS {
                return Err(format!("a JSON patch has at most {MAX_OPERATIONS} operations"));
            }
            operations.push(
                parse_operation(operation).map_err(|why| format!("operation {index} of the patch: {why}"))?,
            );
        }
        Ok(Self { operations })
    }

    /// Applies the operations to a value and returns the result.
    pub fn apply(&self, value: Json<'a>, max_bytes: usize, work: &mut usize) -> Result<Vec<u8>, PatchError> {
        let changes = |operation: &Operation<'_>| !matches!(operation, Operation::Test { .. });
        let mut execution = PatchExecution {
            root: Tree::Text(value),
            bytes: value.text().len(),
            work: 0,
            budget: TreeBudget::default(),
            max_bytes,
            index: 0,
            description: String::new(),
        };
        for (index, operation) in self.operations.iter().enumerate() {
            execution.index = index;
            execution.description = operation.describe();
            let result = execution.run(operation);
            *work = execution.work;
            result?;
        }
        // Tests open containers, which changes their whitespace. Without other operations the value
        // must stay unchanged.
        if !self.operations.iter().any(changes) {
            return Ok(value.text().as_bytes().to_vec());
        }
        encode(&execution.root, max_bytes)
    }

    /// The number of operations.
    pub fn operations(&self) -> usize {
        self.operations.len()
    }

    /// The number of operations that copy a part of the value.
    pub fn copies(&self) -> usize {
        self.operations.iter().filter(|operation| matches!(operation, Operation::Copy { .. })).count()
    }
}

fn parse_operation(operation: Json<'_>) -> Result<Operation<'_>, String> {
    if operation.kind() != Kind::Object {
        return Err("an operation must be an object".to_owned());
    }
    let fields: RawOperation = serde_json::from_str(operation.text()).map_err(|error| {
        // Line and column are relative to the operation, not to the patch, so they are removed.
        let text = error.to_string();
        text.split(" at line ").next().unwrap_or_default().to_owned()
    })?;
    let path = Pointer::parse(&fields.path).map_err(|why| format!("invalid `path`: {why}"))?;
    let from = || {
        let from = fields.from.as_deref().ok_or("missing field `from`")?;
        Pointer::parse(from).map_err(|why| format!("invalid `from`: {why}"))
    };
    // The member is required, but may be null.
    let value = || match operation.members().filter(|(name, _)| name.string_equals("value")).last() {
        Some((_, value)) => Ok(value),
        None => Err("missing field `value`".to_owned()),
    };
    match fields.op.as_str() {
        "add" => Ok(Operation::Add { path, value: value()? }),
        "remove" => Ok(Operation::Remove { path }),
        "replace" => Ok(Operation::Replace { path, value: value()? }),
        "move" => {
            let from = from()?;
            if from.encloses(&path) {
                return Err("a value cannot be moved into itself".to_owned());
            }
            Ok(Operation::Move { from, path })
        }
        "copy" => Ok(Operation::Copy { from: from()?, path }),
        "test" => Ok(Operation::Test { path, value: value()? }),
        other => Err(format!(
            "unknown operation {:?}: use add, remove, replace, move, copy or test",
            excerpt(other)
        )),
    }
}

impl Operation<'_> {
    fn describe(&self) -> String {
        match self {
            Self::Add { path, .. } => format!("add {path}"),
            Self::Remove { path } => format!("remove {path}"),
            Self::Replace { path, .. } => format!("replace {path}"),
            Self::Move { from, path } => format!("move {from} to {path}"),
            Self::Copy { from, path } => format!("copy {from} to {path}"),
            Self::Test { path, .. } => format!("test {path}"),
        }
    }
}

/// The state while a patch is applied.
struct PatchExecution<'a> {
    root: Tree<'a>,
    /// An upper bound for the length of the value.
    bytes: usize,
    work: usize,
    budget: TreeBudget,
    max_bytes: usize,
    /// The index of the current operation.
    index: usize,
    /// The current operation and its path, for errors.
    description: String,
}

impl<'a> PatchExecution<'a> {
    fn run(&mut self, operation: &Operation<'a>) -> Result<(), PatchError> {
        match operation {
            Operation::Add { path, value } => self.add(path, Tree::Text(*value)),
            Operation::Remove { path } => self.remove(path).map(drop),
            Operation::Replace { path, value } => {
                let value = Tree::Text(*value);
                self.check_growth(path, &value)?;
                let old = self.find(path)?;
                let removed = std::mem::replace(old, value).size().bytes;
                self.bytes = self.bytes.saturating_sub(removed);
                Ok(())
            }
            Operation::Move { from, path } => {
                if from == path {
                    return self.find(from).map(drop);
                }
                let value = self.remove(from)?;
                self.add(path, value)
            }
            Operation::Copy { from, path } => {
                let found = self.find(from)?;
                let bytes = found.size().bytes;
                let memory = found.memory_bytes();
                self.budget.take(memory)?;
                let copied = self.find(from)?.clone();
                self.count_work(bytes)?;
                self.add(path, copied)
            }
            Operation::Test { path, value } => {
                self.count_work(value.text().len())?;
                // The comparison reads the value once per nesting level, and sorts each object once.
                let read = self.find(path)?.size().bytes;
                let depth = value.depth();
                self.count_work(read.saturating_mul(if depth == 0 { 1 } else { depth + work::VISIT }))?;
                let found = self.find(path)?;
                let read = found.bytes_to_open();
                let is_equal = found.equals(*value);
                self.count_work(read)?;
                match is_equal {
                    true => Ok(()),
                    false => Err(PatchError::TestFailed { operation: self.index, path: path.to_string() }),
                }
            }
        }
    }

    fn add(&mut self, path: &Pointer, value: Tree<'a>) -> Result<(), PatchError> {
        self.check_growth(path, &value)?;
        let Some((last, parents)) = path.split_last() else {
            self.bytes = value.size().bytes;
            self.root = value;
            return Ok(());
        };
        let why = match self.open_path(parents)? {
            Tree::Object(object) => {
                object.set(last.text(), value);
                return Ok(());
            }
            Tree::Array(elements) => match last.new_index(elements.len()) {
                Ok(index) => {
                    let moved = (elements.len() - index) * ELEMENT_MOVE_BYTES;
                    elements.insert(index, value);
                    return self.count_work(moved);
                }
                Err(why) => why,
            },
            Tree::Text(_) => not_a_container(parents),
        };
        Err(self.missing(why))
    }

    fn remove(&mut self, path: &Pointer) -> Result<Tree<'a>, PatchError> {
        let Some((last, parents)) = path.split_last() else {
            return Err(self.missing("the whole value cannot be removed: delete the key".to_owned()));
        };
        let (removed, moved) = match self.open_path(parents)? {
            Tree::Object(object) => (object.remove(last.text()).ok_or_else(|| no_member(last)), 0),
            Tree::Array(elements) => {
                let index = last.existing_index(elements.len());
                let moved = index.as_ref().map_or(0, |index| (elements.len() - index) * ELEMENT_MOVE_BYTES);
                (index.map(|index| elements.remove(index)), moved)
            }
            Tree::Text(_) => (Err(not_a_container(parents)), 0),
        };
        let removed = removed.map_err(|why| self.missing(why))?;
        let extent = removed.size();
        self.count_work(extent.bytes.saturating_add(moved))?;
        self.bytes = self.bytes.saturating_sub(extent.bytes);
        Ok(removed)
    }

    fn find(&mut self, path: &Pointer) -> Result<&mut Tree<'a>, PatchError> {
        let Some((last, parents)) = path.split_last() else { return Ok(&mut self.root) };
        let at = self.index;
        let what = self.description.clone();
        let missing = |why| PatchError::NoSuchPath { operation: at, what, why };
        match self.open_path(parents)? {
            Tree::Object(object) => object.get_mut(last.text()).ok_or_else(|| missing(no_member(last))),
            Tree::Array(elements) => match last.existing_index(elements.len()) {
                Ok(index) => elements.get_mut(index).ok_or_else(|| missing(no_member(last))),
                Err(why) => Err(missing(why)),
            },
            Tree::Text(_) => Err(missing(not_a_container(parents))),
        }
    }

    /// The value at a path. Opens it and all containers that enclose it.
    fn open_path(&mut self, steps: &[Token]) -> Result<&mut Tree<'a>, PatchError> {
        let missing =
            |why| PatchError::NoSuchPath { operation: self.index, what: self.description.clone(), why };
        let mut tree = &mut self.root;
        let mut remaining = Some(steps);
        while let Some(steps) = remaining {
            self.work = self.work.saturating_add(tree.bytes_to_open());
            if self.work > MAX_WORK_BYTES {
                return Err(PatchError::TooMuchWork);
            }
            tree.open(&mut self.budget)?;
            let Some((step, rest)) = steps.split_first() else { break };
            tree = match tree {
                Tree::Object(object) => {
                    object.get_mut(step.text()).ok_or_else(|| missing(no_member(step)))?
                }
                Tree::Array(elements) => {
                    let index = step.existing_index(elements.len()).map_err(missing)?;
                    elements.get_mut(index).ok_or_else(|| missing(no_member(step)))?
                }
                Tree::Text(_) => {
                    return Err(missing(format!(
                        "the parent of {:?} is not an object or array",
                        step.text()
                    )));
                }
            };
            remaining = Some(rest);
        }
        Ok(tree)
    }

    /// Checks and counts a value before it is added at a path.
    fn check_growth(&mut self, path: &Pointer, value: &Tree<'a>) -> Result<(), PatchError> {
        let extent = value.size();
        self.count_work(extent.bytes)?;
        if path.steps() + extent.depth > MAX_DEPTH {
            return Err(PatchError::TooDeep);
        }
        // `bytes` includes whitespace that is removed when containers are opened. So only a value
        // far over the limit is rejected here. The final check uses the exact length.
        self.bytes = self.bytes.saturating_add(extent.bytes);
        if self.bytes > self.max_bytes.saturating_mul(2).saturating_add(1 << 10) {
            return Err(PatchError::TooLong);
        }
        Ok(())
    }

    fn count_work(&mut self, bytes: usize) -> Result<(), PatchError> {
        self.work = self.work.saturating_add(bytes);
        if self.work > MAX_WORK_BYTES { Err(PatchError::TooMuchWork) } else { Ok(()) }
    }

    fn missing(&self, why: String) -> PatchError {
        PatchError::NoSuchPath { operation: self.index, what: self.description.clone(), why }
    }
}

impl Token {
    /// The index of an existing element.
    fn existing_index(&self, count: usize) -> Result<usize, String> {
        let number = self.as_index().ok_or_else(|| format!("{:?} is not an array index", self.text()))?;
        let index = i64::try_from(number).ok().and_then(|number| resolve_index(number, count));
        index.ok_or_else(|| format!("index {number} is out of range: the array has {count} elements"))
    }

    /// The index for a new element.
    fn new_index(&self, count: usize) -> Result<usize, String> {
        if self.text() == "-" {
            return Ok(count);
        }
        let number = self.as_index().ok_or_else(|| format!("{:?} is not an array index", self.text()))?;
        let index = usize::try_from(number).ok().filter(|index| *index <= count);
        index.ok_or_else(|| format!("index {number} is out of range: the array has {count} elements"))
    }
}

fn no_member(token: &Token) -> String {
    format!("there is no member {:?}", token.text())
}

fn not_a_container(steps: &[Token]) -> String {
    match steps.last() {
        Some(step) => format!("{:?} is neither an object nor an array", step.text()),
        None => "the value is neither an object nor an array".to_owned(),
    }
}

#[cfg(test)]
mod tests;
