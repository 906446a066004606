//! A mutable JSON value. Only the containers that enclose a change are parsed ("opened"). All other
//! parts remain text and keep their bytes.
//!
//! An opened container is encoded without whitespace between its parts. Members keep their order,
//! and new members are appended. If an object had several members with one name, the last value
//! remains, at the position of the first.

use std::borrow::Cow;
use std::collections::HashMap;

use super::equal::equal;
use super::patch::PatchError;
use super::text::{Json, Kind};

/// The most memory of a parsed value. A tree can be a hundred times as large as its text.
pub const MAX_TREE_BYTES: usize = 32 << 20;
/// The memory of an array element.
pub(crate) const ELEMENT_BYTES: usize = 32;
/// The memory of a member.
pub(crate) const MEMBER_BYTES: usize = 128;
/// The memory of an object without its members.
pub(crate) const OBJECT_BYTES: usize = 512;

/// An upper bound for the memory of the tree of a text, which is found without parsing it.
pub fn max_tree_bytes(text: &[u8]) -> usize {
    let sizes = text.iter().map(|byte| match byte {
        b'{' => OBJECT_BYTES,
        b':' => MEMBER_BYTES,
        b'[' | b',' => ELEMENT_BYTES,
        _ => 0,
    });
    sizes.sum::<usize>().min(MAX_TREE_BYTES)
}

/// Counts the memory of a tree.
#[derive(Debug, Default)]
pub(crate) struct TreeBudget {
    used: usize,
}

impl TreeBudget {
    /// Counts more memory. Fails over [`MAX_TREE_BYTES`].
    pub(crate) fn take(&mut self, bytes: usize) -> Result<(), PatchError> {
        self.used += bytes;
        if self.used > MAX_TREE_BYTES { Err(PatchError::TooManyParts) } else { Ok(()) }
    }
}

/// A value.
#[derive(Debug, Clone)]
pub(crate) enum Tree<'a> {
    /// An unchanged value as text.
    Text(Json<'a>),
    /// An opened array.
    Array(Vec<Tree<'a>>),
    /// An opened object.
    Object(Box<Object<'a>>),
}

/// The members of an opened object.
#[derive(Debug, Clone, Default)]
pub(crate) struct Object<'a> {
    /// The members in order. `None` for removed members.
    members: Vec<Option<Member<'a>>>,
    /// The indexes of the members by their decoded names.
    positions: HashMap<Cow<'a, str>, usize>,
}

#[derive(Debug, Clone)]
struct Member<'a> {
    /// The name as a JSON string.
    name: Cow<'a, str>,
    value: Tree<'a>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ValueSize {
    /// The length of the encoded value.
    pub bytes: usize,
    /// The number of nesting levels.
    pub depth: usize,
}

impl Tree<'_> {
    pub(crate) fn empty_object() -> Self {
        Self::Object(Box::default())
    }

    /// Opens an array or object. Other values are unchanged.
    pub(crate) fn open(&mut self, budget: &mut TreeBudget) -> Result<(), PatchError> {
        let Self::Text(json) = *self else { return Ok(()) };
        match json.kind() {
            Kind::Array => {
                let element = |element| budget.take(ELEMENT_BYTES).map(|()| Self::Text(element));
                *self = Self::Array(json.elements().map(element).collect::<Result<_, _>>()?);
            }
            Kind::Object => {
                budget.take(OBJECT_BYTES)?;
                let mut object = Object::default();
                for (name, value) in json.members() {
                    budget.take(MEMBER_BYTES)?;
                    object.set_encoded(name, Self::Text(value));
                }
                *self = Self::Object(Box::new(object));
            }
            _ => {}
        }
        Ok(())
    }

    /// The memory of the opened containers.
    pub(crate) fn memory_bytes(&self) -> usize {
        match self {
            Self::Text(_) => 0,
            Self::Array(elements) => {
                elements.iter().map(|element| ELEMENT_BYTES + element.memory_bytes()).sum()
            }
            Self::Object(object) => {
                let values = object.members.iter().flatten().map(|member| member.value.memory_bytes());
                OBJECT_BYTES + object.members.len() * MEMBER_BYTES + values.sum::<usize>()
            }
        }
    }

    /// The number of bytes that opening the value would read.
    pub(crate) fn bytes_to_open(&self) -> usize {
        match self {
            Self::Text(json) => json.text().len(),
            Self::Array(_) | Self::Object(_) => 0,
        }
    }

    /// The size of the value.
    pub(crate) fn size(&self) -> ValueSize {
        let add = |inner: ValueSize, part: ValueSize, separators: usize| ValueSize {
            bytes: inner.bytes + part.bytes + separators,
            depth: inner.depth.max(part.depth),
        };
        let inner = match self {
            Self::Text(json) => return ValueSize { bytes: json.text().len(), depth: json.depth() },
            Self::Array(elements) => {
                elements.iter().fold(ValueSize::default(), |sum, element| add(sum, element.size(), 1))
            }
            Self::Object(object) => {
                object.members.iter().flatten().fold(ValueSize::default(), |sum, member| {
                    add(sum, member.value.size(), member.name.len() + 2)
                })
            }
        };
        // Add two brackets, and subtract the comma that was counted for the last part.
        let comma = usize::from(inner.bytes > 0);
        ValueSize { bytes: inner.bytes + 2 - comma, depth: inner.depth + 1 }
    }

    /// Appends the encoded value.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Text(json) => out.extend_from_slice(json.text().as_bytes()),
            Self::Array(elements) => {
                out.push(b'[');
                for (index, element) in elements.iter().enumerate() {
                    if index > 0 {
                        out.push(b',');
                    }
                    element.write(out);
                }
                out.push(b']');
            }
            Self::Object(object) => {
                out.push(b'{');
                for (index, member) in object.members.iter().flatten().enumerate() {
                    if index > 0 {
                        out.push(b',');
                    }
                    out.extend_from_slice(member.name.as_bytes());
                    out.push(b':');
                    member.value.write(out);
                }
                out.push(b'}');
            }
        }
    }

    /// Whether the value equals another one.
    pub(crate) fn equals(&self, other: Json<'_>) -> bool {
        match self {
            Self::Text(json) => equal(*json, other),
            Self::Array(elements) => {
                let mut others = other.elements();
                other.kind() == Kind::Array
                    && elements.iter().all(|element| others.next().is_some_and(|other| element.equals(other)))
                    && others.next().is_none()
            }
            Self::Object(object) => {
                let mut others = other.members_by_name();
                other.kind() == Kind::Object
                    && others.len() == object.positions.len()
                    && others.all(|(name, other)| object.get(&name).is_some_and(|value| value.equals(other)))
            }
        }
    }
}

impl<'a> Object<'a> {
    /// Returns the value of a member.
    pub(crate) fn get(&self, name: &str) -> Option<&Tree<'a>> {
        let index = *self.positions.get(name)?;
        self.members.get(index)?.as_ref().map(|member| &member.value)
    }

    /// Returns the mutable value of a member.
    pub(crate) fn get_mut(&mut self, name: &str) -> Option<&mut Tree<'a>> {
        let index = *self.positions.get(name)?;
        self.members.get_mut(index)?.as_mut().map(|member| &mut member.value)
    }

    /// Sets the value of a member, or adds the member.
    pub(crate) fn set(&mut self, name: &str, value: Tree<'a>) {
        match self.get_mut(name) {
            Some(old) => *old = value,
            None => self.push(Cow::Owned(name.to_owned()), Cow::Owned(quote(name)), value),
        }
    }

    /// The same for a name that is a JSON string. A new member keeps its encoding.
    pub(crate) fn set_encoded(&mut self, name: Json<'a>, value: Tree<'a>) {
        let decoded = name.as_string().unwrap_or_default();
        match self.get_mut(&decoded) {
            Some(old) => *old = value,
            None => self.push(decoded, Cow::Borrowed(name.text()), value),
        }
    }

    /// Removes a member.
    pub(crate) fn remove(&mut self, name: &str) -> Option<Tree<'a>> {
        let index = self.positions.remove(name)?;
        self.members.get_mut(index)?.take().map(|member| member.value)
    }

    fn push(&mut self, decoded: Cow<'a, str>, name: Cow<'a, str>, value: Tree<'a>) {
        self.positions.insert(decoded, self.members.len());
        self.members.push(Some(Member { name, value }));
    }
}

/// Encodes a name as a JSON string.
pub(crate) fn quote(name: &str) -> String {
    serde_json::Value::from(name).to_string()
}
