//! The memory of a request, before it is decoded. An empty operation has two bytes on the wire, and
//! hundreds in memory.
//!
//! The same pass rejects unknown fields and values of enums, which the decoder would drop. One of them may be the
//! condition of a newer client.

use std::collections::HashMap;
use std::sync::LazyLock;

use prost::Message as _;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FileDescriptorSet};
use proto::failure;
use proto::v1::Failure;

use crate::connection_memory::OPERATION_BYTES;

/// The memory of a repeated text or number, without the characters.
const SCALAR_BYTES: usize = 64;
/// The longest name, path or filter. Errors repeat them. Keys and values are not texts.
const MAX_TEXT_BYTES: usize = 64 << 10;
/// The most levels of messages, as in the decoder.
const MAX_DEPTH: usize = 100;

static SCHEMA: LazyLock<Schema> = LazyLock::new(Schema::from_descriptors);

/// The type of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MessageType(usize);

struct Schema {
    /// The name of each type, and its fields by their numbers.
    types: Vec<(String, Vec<Option<Field>>)>,
    /// By the path of the method.
    requests: HashMap<String, MessageType>,
}

struct Field {
    name: String,
    content: Content,
    /// The memory of each occurrence. 0: the field is not repeated.
    element_bytes: usize,
}

enum Content {
    Bytes,
    Text,
    Number,
    /// With the known values.
    Enum(Vec<i32>),
    Message(MessageType),
}

impl MessageType {
    /// The request of one of our methods.
    pub(crate) fn of_method(path: &str) -> Option<Self> {
        SCHEMA.requests.get(path).copied()
    }

    /// The memory that a message takes in addition to its bytes, while its request runs.
    pub(crate) fn decoded_bytes(self, message: &[u8]) -> Result<usize, Failure> {
        SCHEMA.measure(self, message, MAX_DEPTH)
    }
}

impl Schema {
    fn from_descriptors() -> Self {
        fn collect<'a>(
            scope: &str,
            types: &'a [DescriptorProto],
            all: &mut Vec<(String, &'a DescriptorProto)>,
        ) {
            for message in types {
                let name = format!("{scope}.{}", message.name());
                collect(&name, &message.nested_type, all);
                all.push((name, message));
            }
        }
        let files = FileDescriptorSet::decode(proto::FILE_DESCRIPTOR_SET).unwrap_or_default().file;
        let mut all = Vec::new();
        let mut enums = Vec::new();
        for file in &files {
            let package = format!(".{}", file.package());
            collect(&package, &file.message_type, &mut all);
            enums.push((package, &file.enum_type));
        }
        enums.extend(all.iter().map(|(name, message)| (name.clone(), &message.enum_type)));
        let values = |wanted: &str| {
            let (scope, name) = wanted.rsplit_once('.')?;
            let mut in_scope = enums.iter().filter(|(own, _)| own == scope).flat_map(|(_, enums)| *enums);
            Some(
                in_scope
                    .find(|own| own.name() == name)?
                    .value
                    .iter()
                    .filter_map(|value| value.number)
                    .collect(),
            )
        };
        let find = |wanted: &str| all.iter().position(|(name, _)| name == wanted).map(MessageType);
        let field = |message: &DescriptorProto, number| {
            let field = message.field.iter().find(|field| field.number() == number)?;
            let (content, bytes) = match field.r#type() {
                Type::Message => (Content::Message(find(field.type_name())?), OPERATION_BYTES),
                Type::String => (Content::Text, SCALAR_BYTES),
                Type::Bytes => (Content::Bytes, SCALAR_BYTES),
                Type::Enum => (Content::Enum(values(field.type_name())?), SCALAR_BYTES),
                _ => (Content::Number, SCALAR_BYTES),
            };
            let element_bytes = if field.label() == Label::Repeated { bytes } else { 0 };
            Some(Field { name: field.name().to_owned(), content, element_bytes })
        };
        let types = all.iter().map(|(_, message)| {
            let last = message.field.iter().filter_map(|field| field.number).max().unwrap_or(0);
            (message.name().to_owned(), (0..=last).map(|number| field(message, number)).collect())
        });
        let mut requests = HashMap::new();
        for file in &files {
            for service in &file.service {
                requests.extend(service.method.iter().filter_map(|method| {
                    Some((
                        format!("/{}.{}/{}", file.package(), service.name(), method.name()),
                        find(method.input_type())?,
                    ))
                }));
            }
        }
        Self { types: types.collect(), requests }
    }

    fn measure(&self, of: MessageType, mut rest: &[u8], levels: usize) -> Result<usize, Failure> {
        let malformed = || failure::invalid("the request is not a valid message");
        let (message, fields) = self.types.get(of.0).ok_or_else(malformed)?;
        let levels = levels.checked_sub(1).ok_or_else(malformed)?;
        let mut bytes = 0;
        while !rest.is_empty() {
            let (number, mut content, is_packed) = next_field(&mut rest).ok_or_else(malformed)?;
            let Some(Some(Field { name, content: kind, element_bytes })) = fields.get(number as usize) else {
                return Err(failure::invalid(format!(
                    "this node does not know field {number} of `{message}`"
                )));
            };
            // Each byte of a packed field can be a number.
            let numbers = if is_packed { content.len() } else { 0 };
            bytes += element_bytes;
            bytes += match kind {
                Content::Bytes => 0,
                Content::Text if content.len() <= MAX_TEXT_BYTES => content.len(),
                Content::Text => {
                    return Err(failure::invalid(format!("`{name}` has more than {MAX_TEXT_BYTES} bytes")));
                }
                Content::Number => numbers * element_bytes,
                Content::Enum(known) => {
                    while !content.is_empty() {
                        let value = decode_varint(&mut content).map_err(|_| malformed())? as i32;
                        if !known.contains(&value) {
                            return Err(failure::invalid(format!(
                                "this node does not know the value {value} of `{name}`"
                            )));
                        }
                    }
                    numbers * element_bytes
                }
                Content::Message(inner) => self.measure(*inner, content, levels)?,
            };
        }
        Ok(bytes)
    }
}

/// Takes a field from a message: its number, its encoded content, and whether it has a length.
fn next_field<'a>(rest: &mut &'a [u8]) -> Option<(u32, &'a [u8], bool)> {
    let (number, wire_type) = decode_key(rest).ok()?;
    let length = match wire_type {
        WireType::Varint => 1 + rest.iter().position(|byte| *byte < 0x80)?,
        WireType::LengthDelimited => usize::try_from(decode_varint(rest).ok()?).ok()?,
        WireType::ThirtyTwoBit => 4,
        WireType::SixtyFourBit => 8,
        WireType::StartGroup | WireType::EndGroup => return None,
    };
    Some((number, rest.split_off(..length)?, wire_type == WireType::LengthDelimited))
}

#[cfg(test)]
mod tests {
    use proto::v1::{BatchRequest, GetRequest, Operation, PutRequest, TxnRequest};

    use super::*;

    fn measure(operation: impl Into<Operation>) -> Result<usize, Failure> {
        let batch = BatchRequest { operations: vec![operation.into()], ..BatchRequest::default() };
        MessageType::of_method("/trilith.v1.KV/Batch").unwrap().decoded_bytes(&batch.encode_to_vec())
    }

    #[test]
    fn repeated_fields_count_at_every_level_and_values_do_not() {
        let value = [0x12, 0].repeat(1000).into();
        assert_eq!(measure(PutRequest { value, ..PutRequest::default() }), Ok(OPERATION_BYTES));
        let get = GetRequest { paths: vec![String::new(); 7], ..GetRequest::default() };
        let txn = TxnRequest { then: vec![get.into(); 3], ..TxnRequest::default() };
        assert_eq!(measure(txn), Ok(4 * OPERATION_BYTES + 21 * SCALAR_BYTES));
    }

    #[test]
    fn unknown_fields_and_values_are_rejected_at_every_level() {
        let unknown = measure(PutRequest { content: 99, ..PutRequest::default() }).unwrap_err();
        assert_eq!(unknown.message, "this node does not know the value 99 of `content`");
        // A put whose condition has the field 7.
        let put = MessageType::of_method("/trilith.v1.KV/Put").unwrap();
        let unknown = put.decoded_bytes(&[0x22, 2, 0x38, 1]).unwrap_err();
        assert_eq!(unknown.message, "this node does not know field 7 of `Condition`");
    }

    #[test]
    fn long_texts_and_deep_messages_are_rejected() {
        assert!(
            measure(GetRequest { table: "t".repeat(MAX_TEXT_BYTES + 1), ..GetRequest::default() }).is_err()
        );
        let nest = |inner, _| TxnRequest { then: vec![inner], ..TxnRequest::default() }.into();
        assert!(measure((0..MAX_DEPTH).fold(Operation::default(), nest)).is_err());
    }
}
