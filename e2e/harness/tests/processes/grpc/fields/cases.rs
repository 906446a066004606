//! Reads the cases from their files.

use std::sync::Arc;

use anyhow::Context as _;
use prost_reflect::{DescriptorPool, FieldDescriptor, MethodDescriptor};
use serde::Deserialize;
use serde_yaml::{Mapping, Value};

const FILES: [&str; 2] = [include_str!("kv.yaml"), include_str!("admin.yaml")];

/// The state of the cluster that a case needs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub enum Phase {
    /// The tables have the items of `runner::ITEMS` before each request.
    #[default]
    Data,
    Admin,
    /// One of three nodes is lost, and so are the data files of the backup.
    NodeLost,
    QuorumLost,
}

/// Cases with common parts.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    methods: Vec<String>,
    #[serde(default)]
    pub phase: Phase,
    /// The fields that all requests have.
    #[serde(default)]
    base: Mapping,
    /// The field that contains the cases, as a path with dots.
    under: Option<String>,
    /// Each is merged into `base`. Its last field is the one under test.
    cases: Vec<Value>,
    /// Calls that restore the state before each request.
    #[serde(default)]
    pub before: Vec<(String, Value)>,
    /// Calls whose responses belong to the outcome.
    #[serde(default)]
    pub after: Vec<(String, Value)>,
    /// A JSON pointer to the part of the response that belongs to the outcome.
    #[serde(default)]
    pub only: String,
}

pub struct Case {
    pub group: Arc<Group>,
    pub method: MethodDescriptor,
    pub request: Value,
    path: Vec<String>,
}

pub fn all(pool: &DescriptorPool) -> anyhow::Result<Vec<Case>> {
    let mut cases = Vec::new();
    for file in FILES {
        for group in serde_yaml::from_str::<Vec<Group>>(file)?.into_iter().map(Arc::new) {
            for (name, fields) in
                group.methods.iter().flat_map(|name| group.cases.iter().map(move |case| (name, case)))
            {
                let method = method(pool, name)?;
                let outer = group.under.iter().flat_map(|under| under.rsplit('.'));
                let fields = outer
                    .fold(fields.clone(), |inner, name| Mapping::from_iter([(name.into(), inner)]).into());
                let path = last_field(&fields);
                let request = merged(group.base.clone().into(), fields);
                cases.push(Case { group: Arc::clone(&group), method, request, path });
            }
        }
    }
    Ok(cases)
}

pub fn method(pool: &DescriptorPool, name: &str) -> anyhow::Result<MethodDescriptor> {
    let found = pool.services().find_map(|service| service.methods().find(|method| method.name() == name));
    found.with_context(|| format!("there is no method {name}"))
}

/// A list is one field, whatever its elements.
fn last_field(mut value: &Value) -> Vec<String> {
    let mut path = Vec::new();
    while let Some((name, inner)) = value.as_mapping().and_then(|fields| fields.iter().last()) {
        path.extend(name.as_str().map(str::to_owned));
        value = inner;
    }
    path
}

fn merged(base: Value, more: Value) -> Value {
    match (base, more) {
        (Value::Mapping(mut base), Value::Mapping(more)) => {
            for (name, value) in more {
                let known = base.remove(&name).unwrap_or_default();
                base.insert(name, merged(known, value));
            }
            base.into()
        }
        (_, more) => more,
    }
}

impl Case {
    pub fn name(&self) -> String {
        format!("{}.{}", self.method.name(), self.path.join("."))
    }

    pub fn field(&self) -> anyhow::Result<FieldDescriptor> {
        let mut message = Some(self.method.input());
        let mut field = None;
        for name in &self.path {
            field = message.and_then(|message| message.get_field_by_name(name));
            message = field.as_ref().and_then(|field| field.kind().as_message().cloned());
        }
        field.context("there is no such field")
    }

    /// The request with another value of the field, or without the field.
    pub fn with_field(&self, value: Option<Value>) -> Value {
        let mut request = self.request.clone();
        if let Some((name, outer)) = self.path.split_last()
            && let Value::Mapping(fields) =
                outer.iter().fold(&mut request, |value, name| &mut value[name.as_str()])
        {
            fields.remove(name);
            fields.extend(value.map(|value| (name.as_str().into(), value)));
        }
        request
    }
}
