//! Writes the reference page of the public API from the comments of its files.

use std::collections::HashMap;

use protox::prost_reflect::{
    EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, MethodDescriptor,
};

const INTRODUCTION: &str = "\
# gRPC API

<!-- Code generated from proto/trilith/v1. DO NOT EDIT. -->

These are the calls and messages of the package `trilith.v1`. The [guide](../developing/grpc.md) shows
how to use them. At most one field of a *oneof* can be set.
";

pub fn page(files: impl IntoIterator<Item = FileDescriptor>) -> String {
    let mut page = INTRODUCTION.to_owned();
    for file in files {
        page += &Section::new(&file).text(&file);
    }
    page
}

/// The part of the page for one file.
struct Section {
    /// By the path of their element in the descriptor of the file.
    comments: HashMap<Vec<i32>, String>,
}

impl Section {
    /// The path of the line `syntax`, whose comment describes the file.
    const SYNTAX: [i32; 1] = [12];

    fn new(file: &FileDescriptor) -> Self {
        let locations = file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
        let comments = locations.filter_map(|location| {
            let lines = location.leading_comments.as_ref()?.lines();
            let lines: Vec<_> = lines.map(|line| line.strip_prefix(' ').unwrap_or(line)).collect();
            Some((location.path.clone(), lines.join("\n")))
        });
        Self { comments: comments.collect() }
    }

    fn text(&self, file: &FileDescriptor) -> String {
        let name = file.name().rsplit('/').next().unwrap_or_default();
        let mut text = format!("\n## {name}\n{}", self.paragraph(&Self::SYNTAX));
        for service in file.services() {
            text += &self.heading(&format!("Service {}", service.name()), service.path());
            let rows = service.methods().map(|method| self.method(&method));
            text += &table(&["call", "request", "response"], rows);
        }
        text.extend(file.messages().map(|message| self.message(&message)));
        text.extend(file.enums().map(|values| self.enumeration(&values)));
        text
    }

    fn method(&self, method: &MethodDescriptor) -> Vec<String> {
        let side = |is_stream, message: MessageDescriptor| {
            format!("{}{}", if is_stream { "stream of " } else { "" }, link(message.full_name()))
        };
        vec![
            format!("`{}`", method.name()),
            side(method.is_client_streaming(), method.input()),
            side(method.is_server_streaming(), method.output()),
            self.cell(method.path()),
        ]
    }

    fn message(&self, message: &MessageDescriptor) -> String {
        let mut text = self.heading(short_name(message.full_name()), message.path());
        let mut rows = Vec::new();
        for field in message.fields() {
            let oneof = field.containing_oneof().filter(|oneof| !oneof.is_synthetic());
            if let Some(oneof) = oneof.as_ref().filter(|oneof| oneof.fields().next().as_ref() == Some(&field))
            {
                rows.push(vec![
                    format!("*oneof* `{}`", oneof.name()),
                    String::new(),
                    self.cell(oneof.path()),
                ]);
            }
            let indent = if oneof.is_some() { "&emsp;" } else { "" };
            rows.push(vec![format!("{indent}`{}`", field.name()), type_of(&field), self.cell(field.path())]);
        }
        text += &if rows.is_empty() {
            "\nIt has no fields.\n".to_owned()
        } else {
            table(&["field", "type"], rows)
        };
        text.extend(
            message.child_messages().filter(|child| !child.is_map_entry()).map(|child| self.message(&child)),
        );
        text.extend(message.child_enums().map(|values| self.enumeration(&values)));
        text
    }

    fn enumeration(&self, values: &EnumDescriptor) -> String {
        let rows = values.values().map(|value| {
            vec![format!("`{}`", value.name()), value.number().to_string(), self.cell(value.path())]
        });
        self.heading(short_name(values.full_name()), values.path()) + &table(&["value", "number"], rows)
    }

    fn heading(&self, title: &str, path: &[i32]) -> String {
        format!("\n### {title}\n{}", self.paragraph(path))
    }

    fn paragraph(&self, path: &[i32]) -> String {
        self.comments.get(path).map(|comment| format!("\n{comment}\n")).unwrap_or_default()
    }

    fn cell(&self, path: &[i32]) -> String {
        let words: Vec<_> =
            self.comments.get(path).iter().flat_map(|comment| comment.split_whitespace()).collect();
        words.join(" ").replace('|', "\\|")
    }
}

/// The last column has the comments.
fn table(columns: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let head = format!("\n| {} | |\n|{}\n", columns.join(" | "), "---|".repeat(columns.len() + 1));
    rows.into_iter().fold(head, |table, row| table + &format!("| {} |\n", row.join(" | ")))
}

fn type_of(field: &FieldDescriptor) -> String {
    let name = match field.kind() {
        Kind::Message(entry) if entry.is_map_entry() => {
            let [key, value] = [entry.map_entry_key_field(), entry.map_entry_value_field()];
            return format!("map of {} to {}", type_of(&key), type_of(&value));
        }
        Kind::Message(message) => link(message.full_name()),
        Kind::Enum(values) => link(values.full_name()),
        _ => field.field_descriptor_proto().r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
    };
    if field.is_list() {
        format!("repeated {name}")
    } else if field.field_descriptor_proto().proto3_optional() {
        format!("optional {name}")
    } else {
        name
    }
}

fn link(full_name: &str) -> String {
    let name = short_name(full_name);
    format!("[{name}](#{})", name.replace('.', "").to_lowercase())
}

fn short_name(full_name: &str) -> &str {
    full_name.trim_start_matches("trilith.v1.")
}
