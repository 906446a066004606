//! The memory of a request, before it is decoded. An empty operation has two bytes on the wire, and
//! hundreds in memory.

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
pub struct MessageType(usize);

struct Schema {
    /// The fields of each type, by their numbers.
    types: Vec<Vec<Field>>,
    /// By the path of the method.
    requests: HashMap<String, MessageType>,
}

#[derive(Clone, Copy, Default)]
struct Field {
    content: Content,
    /// The memory of each occurrence. 0: the field is not repeated.
    element_bytes: usize,
}

#[derive(Clone, Copy, Default)]
enum Content {
    #[default]
    Bytes,
    Text,
    Number,
    Message(MessageType),
}

impl MessageType {
    /// The request of one of our methods.
    pub fn of_method(path: &str) -> Option<Self> {
        SCHEMA.requests.get(path).copied()
    }

    /// The memory that a message takes in addition to its bytes, while its request runs.
    pub fn decoded_bytes(self, message: &[u8]) -> Result<usize, Failure> {
        let invalid = || {
            failure::invalid(format!(
                "the request is not a valid message, or has a text of more than {MAX_TEXT_BYTES} bytes"
            ))
        };
        SCHEMA.measure(self, message, MAX_DEPTH).ok_or_else(invalid)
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
        for file in &files {
            collect(&format!(".{}", file.package()), &file.message_type, &mut all);
        }
        let find = |wanted: &str| all.iter().position(|(name, _)| name == wanted).map(MessageType);
        let field = |message: &DescriptorProto, number| {
            let field = message.field.iter().find(|field| field.number() == number)?;
            let (content, bytes) = match field.r#type() {
                Type::Message => (Content::Message(find(field.type_name())?), OPERATION_BYTES),
                Type::String => (Content::Text, SCALAR_BYTES),
                Type::Bytes => (Content::Bytes, SCALAR_BYTES),
                _ => (Content::Number, SCALAR_BYTES),
            };
            Some(Field { content, element_bytes: if field.label() == Label::Repeated { bytes } else { 0 } })
        };
        let types = all.iter().map(|(_, message)| {
            let last = message.field.iter().filter_map(|field| field.number).max().unwrap_or(0);
            (0..=last).map(|number| field(message, number).unwrap_or_default()).collect()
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

    fn measure(&self, of: MessageType, mut rest: &[u8], levels: usize) -> Option<usize> {
        let fields = self.types.get(of.0)?;
        let levels = levels.checked_sub(1)?;
        let mut bytes = 0;
        while !rest.is_empty() {
            let (number, wire_type) = decode_key(&mut rest).ok()?;
            let length = match wire_type {
                WireType::Varint => decode_varint(&mut rest).map(|_| 0).ok()?,
                WireType::LengthDelimited => usize::try_from(decode_varint(&mut rest).ok()?).ok()?,
                WireType::ThirtyTwoBit => 4,
                WireType::SixtyFourBit => 8,
                WireType::StartGroup | WireType::EndGroup => return None,
            };
            let content = rest.split_off(..length)?;
            let field = fields.get(number as usize).copied().unwrap_or_default();
            bytes += field.element_bytes;
            bytes += match field.content {
                Content::Bytes => 0,
                Content::Text => (length <= MAX_TEXT_BYTES).then_some(length)?,
                // Each byte of a packed field can be a number.
                Content::Number => length * field.element_bytes,
                Content::Message(inner) => self.measure(inner, content, levels)?,
            };
        }
        Some(bytes)
    }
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
    fn long_texts_and_deep_messages_are_rejected() {
        assert!(
            measure(GetRequest { table: "t".repeat(MAX_TEXT_BYTES + 1), ..GetRequest::default() }).is_err()
        );
        let nest = |inner, _| TxnRequest { then: vec![inner], ..TxnRequest::default() }.into();
        assert!(measure((0..MAX_DEPTH).fold(Operation::default(), nest)).is_err());
    }
}
