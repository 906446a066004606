//! Validation of values against a JSON Schema.
//!
//! A validation cannot be interrupted, so its cost is estimated and charged before it begins. A
//! schema may refer only to itself, without cycles, and must be small after all references are
//! expanded. Patterns use the `regex` crate, which matches in linear time.

use std::collections::{BTreeSet, HashMap};
use std::fmt;

use jsonschema::{Draft, PatternOptions, Validator};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::model;
use super::pointer::Pointer;
use super::text::Json;
use super::tree::{ELEMENT_BYTES, MAX_TREE_BYTES, MEMBER_BYTES, OBJECT_BYTES};
use super::unique_items::UniqueItems;

/// The most bytes of a schema.
pub const MAX_SCHEMA_BYTES: usize = 64 << 10;
/// The most parts of a schema after references are expanded.
const MAX_PARTS: usize = 20_000;
/// The most nesting levels of a schema after references are expanded.
const MAX_LEVELS: usize = 200;
/// The most memory of each compiled pattern.
const MAX_PATTERN_BYTES: usize = 1 << 20;
/// The most memory of all patterns together. Each gets an equal part.
const MAX_ALL_PATTERNS_BYTES: usize = 8 << 20;
/// The most memory of a compiled schema with full caches. It allows about 100 simple patterns.
const MAX_MEMORY_BYTES: usize = 128 << 20;
/// The most memory of the copies that a validator may keep of its subschemas.
const MAX_COPIED_BYTES: usize = 32 << 20;
/// The least memory that a compiled pattern counts as.
const MIN_PATTERN_BYTES: usize = 4 << 10;
/// The cache of a lazy DFA. With too many states for it, `regex` uses a slower algorithm.
const DFA_CACHE_BYTES: usize = 64 << 10;
/// `regex` keeps caches for the first thread that uses a pattern, and for eight classes of other threads.
const CACHES_PER_PATTERN: usize = 9;
/// The memory of a validator, for each part of its schema and for each byte of its text.
const PART_BYTES: usize = 512;
const TEXT_FACTOR: usize = 16;
/// The largest product of the memory of a value and the parts of a schema with alternatives for which an
/// error names its place.
const MAX_EXPLAINED_BYTES: usize = 4 << 20;
/// This many values of an `enum` count as one pass over the value.
const ENUM_VALUES_PER_PASS: usize = 16;
/// The most characters of a validation error.
const MAX_ERROR_CHARS: usize = 400;

/// A compiled schema.
pub struct Schema {
    validator: Validator,
    parts: usize,
    passes: usize,
    has_alternatives: bool,
    memory_bytes: usize,
    /// Present if there are patterns. Each concurrent validation would leave further caches behind.
    turn: Option<Mutex<()>>,
}

impl Schema {
    /// Compiles a schema.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        if bytes.len() > MAX_SCHEMA_BYTES {
            return Err(format!("the schema has {} bytes; the limit is {MAX_SCHEMA_BYTES}", bytes.len()));
        }
        let json = Json::parse(bytes).map_err(|why| format!("the schema is not JSON: {why}"))?;
        let mut schema = model::parse(json).map_err(|why| format!("the schema is not JSON: {why}"))?;
        // References must resolve in this schema, also if it has the id of one that the validator knows.
        if let Some(keywords) = schema.as_object_mut() {
            keywords.retain(|name, value| !(matches!(name.as_str(), "$id" | "id") && value.is_string()));
        }
        if !matches!(schema, Value::Object(_) | Value::Bool(_)) {
            return Err("a schema must be an object, true or false".to_owned());
        }
        let mut measure = SizeCheck { root: &schema, known: HashMap::new(), expanding: Vec::new(), depth: 0 };
        let Size { parts, passes, copied_bytes, .. } = measure.size(&schema, Members::Keywords)?;
        let patterns = patterns_of(&schema);
        let pattern_bytes = MAX_PATTERN_BYTES.min(MAX_ALL_PATTERNS_BYTES / patterns.len().max(1));
        let validator = jsonschema::options()
            .with_draft(draft_of(&schema)?)
            // The older drafts would parse strings, which no estimate counts.
            .should_validate_formats(false)
            .without_content_media_type_support("application/json")
            .with_pattern_options(
                PatternOptions::regex().size_limit(pattern_bytes).dfa_size_limit(DFA_CACHE_BYTES),
            )
            .with_keyword("uniqueItems", |_, value, _| Ok(Box::new(UniqueItems(value == true))))
            .offline()
            .build(&schema)
            .map_err(|error| {
                let location = location(error.instance_path().as_str());
                format!("the schema is invalid: {} ({location})", truncated(error.to_string()))
            })?;
        let text = schema.to_string();
        let has_alternatives = text.contains("anyOf") || text.contains("oneOf");
        let turn = (!patterns.is_empty()).then(Mutex::default);
        let distinct: BTreeSet<_> = patterns.into_iter().collect();
        let of_patterns: usize = distinct.into_iter().map(|pattern| memory_of(pattern, pattern_bytes)).sum();
        let memory_bytes = PART_BYTES * parts + copied_bytes + TEXT_FACTOR * text.len() + of_patterns;
        if memory_bytes > MAX_MEMORY_BYTES {
            return Err(format!(
                "the patterns of the schema can take {} MiB, and the limit is {} MiB: use fewer or shorter ones, and \
                 write groups as (?:…)",
                memory_bytes >> 20,
                MAX_MEMORY_BYTES >> 20
            ));
        }
        Ok(Self { validator, parts, passes, has_alternatives, memory_bytes, turn })
    }

    /// The memory of the compiled schema once the caches of its patterns are full.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// The work of a validation, without that of the parser.
    pub fn work_bytes(&self, value_bytes: usize) -> usize {
        self.passes.saturating_mul(value_bytes)
    }

    /// Validates a value. An error names the invalid part of the value and the violated part of the
    /// schema.
    pub fn check(&self, value: Json<'_>) -> Result<(), String> {
        let bytes = tree_bytes(value) + value.text().len();
        if bytes > MAX_TREE_BYTES {
            return Err("the value has too many parts to be checked against the schema".to_owned());
        }
        let value = model::parse(value)
            .map_err(|why| format!("the value cannot be checked against the schema: {why}"))?;
        let _turn = self.turn.as_ref().map(Mutex::lock);
        // The error of `anyOf` has those of all alternatives, each with a copy of its part of the value.
        if bytes.saturating_mul(self.parts) > MAX_EXPLAINED_BYTES && self.has_alternatives {
            let why = || "the value does not match the schema, and is too large to say where".to_owned();
            return self.validator.is_valid(&value).then_some(()).ok_or_else(why);
        }
        self.validator.validate(&value).map_err(|error| {
            let at = location(error.instance_path().as_str());
            let by = error.schema_path().as_str();
            // Without the value itself, which may be long and which the client knows.
            let why = truncated(error.masked_with(format!("the value {at}")).to_string());
            format!("{why} (schema: {by})")
        })
    }
}

impl fmt::Debug for Schema {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("Schema")
    }
}

/// The memory of a value after it was parsed completely.
fn tree_bytes(value: Json<'_>) -> usize {
    let bytes = value.bytes_outside_strings().map(|byte| match byte {
        b'{' => OBJECT_BYTES,
        b':' => MEMBER_BYTES - ELEMENT_BYTES,
        // A vector has room for at least four elements.
        b'[' => 4 * ELEMENT_BYTES,
        b',' => ELEMENT_BYTES,
        _ => 0,
    });
    bytes.sum()
}

/// The memory of a copy of a parsed value.
fn copy_bytes(value: &Value) -> usize {
    match value {
        Value::Array(elements) => elements.iter().map(|element| ELEMENT_BYTES + copy_bytes(element)).sum(),
        Value::Object(members) => {
            let members = members.iter().map(|(name, member)| MEMBER_BYTES + name.len() + copy_bytes(member));
            OBJECT_BYTES + members.sum::<usize>()
        }
        Value::String(text) => text.len(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    }
}

fn patterns_of(schema: &Value) -> Vec<&str> {
    match schema {
        Value::Array(elements) => elements.iter().flat_map(patterns_of).collect(),
        Value::Object(members) => {
            let own = members.get("pattern").and_then(Value::as_str);
            let names = members.get("patternProperties").and_then(Value::as_object);
            let names = names.into_iter().flat_map(|names| names.keys().map(String::as_str));
            own.into_iter().chain(names).chain(members.values().flat_map(patterns_of)).collect()
        }
        _ => Vec::new(),
    }
}

/// The memory of a pattern with its caches. `regex` does not report it, but tells whether it exceeds a limit.
fn memory_of(pattern: &str, max_bytes: usize) -> usize {
    let schema = json!({ "pattern": pattern });
    let fits = |bytes| {
        let options = jsonschema::options().with_pattern_options(PatternOptions::regex().size_limit(bytes));
        options.offline().build(&schema).is_ok()
    };
    let mut program_bytes = MIN_PATTERN_BYTES;
    while program_bytes < max_bytes && !fits(program_bytes) {
        program_bytes *= 2;
    }
    // Each program exists for both directions. The slower algorithms need memory for each state and group.
    let groups = 1 + pattern.matches('(').count() - pattern.matches("(?:").count();
    2 * program_bytes + CACHES_PER_PATTERN * (2 * DFA_CACHE_BYTES + groups * program_bytes / 4)
}

fn draft_of(schema: &Value) -> Result<Draft, String> {
    let Some(named) = schema.get("$schema") else { return Ok(Draft::Draft202012) };
    let known = [
        ("json-schema.org/draft/2020-12/schema", Draft::Draft202012),
        ("json-schema.org/draft/2019-09/schema", Draft::Draft201909),
        ("json-schema.org/draft-07/schema", Draft::Draft7),
        ("json-schema.org/draft-06/schema", Draft::Draft6),
        ("json-schema.org/draft-04/schema", Draft::Draft4),
    ];
    let text = named.as_str().unwrap_or_default().trim_end_matches('#');
    let text = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://")).unwrap_or(text);
    let found = known.into_iter().find(|(name, _)| *name == text);
    found.map(|(_, draft)| draft).ok_or_else(|| {
        format!("unsupported $schema {named}: use a JSON Schema of draft 2020-12, 2019-09, 7, 6 or 4")
    })
}

fn location(pointer: &str) -> String {
    if pointer.is_empty() { "as a whole".to_owned() } else { format!("at {pointer}") }
}

fn truncated(mut text: String) -> String {
    if let Some((cut, _)) = text.char_indices().nth(MAX_ERROR_CHARS) {
        text.truncate(cut);
        text.push('…');
    }
    text
}

/// Counts the parts and the levels of a schema after references are expanded.
struct SizeCheck<'a> {
    root: &'a Value,
    /// The sizes of reference targets that were counted.
    known: HashMap<&'a str, Size>,
    /// The references that are being expanded, to detect cycles.
    expanding: Vec<&'a str>,
    depth: usize,
}

#[derive(Clone, Copy)]
struct Size {
    parts: usize,
    levels: usize,
    /// The most subschemas that apply to one byte of a value.
    passes: usize,
    /// The memory of a copy of each subschema. Keywords such as `not` and `enum` keep one.
    copied_bytes: usize,
}

/// The meaning of the members of an object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Members {
    Keywords,
    /// Schemas with user-defined names.
    Schemas,
    /// The same, but each applies to another member of the value.
    Properties,
}

impl<'a> SizeCheck<'a> {
    fn size(&mut self, value: &'a Value, members: Members) -> Result<Size, String> {
        let mut size = Size { levels: 0, passes: usize::from(value.is_boolean()), ..Size::LEAF };
        self.depth += 1;
        self.check_levels(0)?;
        match value {
            Value::Array(elements) => {
                for element in elements {
                    size.add(self.size(element, Members::Keywords)?, members);
                }
            }
            Value::Object(named) => {
                for (name, member) in named {
                    let inner = match members {
                        Members::Schemas | Members::Properties => self.size(member, Members::Keywords)?,
                        Members::Keywords => self.keyword(name, member)?,
                    };
                    size.add(inner, members);
                }
                if members == Members::Keywords {
                    // Such a keyword evaluates the others again.
                    let is_repeated = named.keys().any(|name| name.starts_with("unevaluated"));
                    let factor = 1 + usize::from(is_repeated);
                    size.passes = size.passes.saturating_add(1).saturating_mul(factor);
                    size.copied_bytes =
                        size.copied_bytes.saturating_add(copy_bytes(value)).saturating_mul(factor);
                }
            }
            _ => {}
        }
        self.depth -= 1;
        if size.parts > MAX_PARTS {
            return Err(format!(
                "the schema has more than {MAX_PARTS} parts after its references are expanded"
            ));
        }
        if size.copied_bytes > MAX_COPIED_BYTES {
            return Err(format!(
                "the schema can take more than {} MiB: nest it less deeply, or use fewer values in its enums",
                MAX_COPIED_BYTES >> 20
            ));
        }
        Ok(Size { levels: size.levels + 1, ..size })
    }

    fn keyword(&mut self, name: &str, member: &'a Value) -> Result<Size, String> {
        match (name, member) {
            // These keywords contain data, not schemas.
            ("enum", Value::Array(values)) => Ok(Size {
                passes: values.len() / ENUM_VALUES_PER_PASS,
                copied_bytes: copy_bytes(member),
                ..Size::LEAF
            }),
            ("const" | "enum" | "default" | "examples", _) => Ok(Size::LEAF),
            ("properties", _) => self.size(member, Members::Properties),
            ("$defs" | "definitions", _) => Ok(Size { passes: 0, ..self.size(member, Members::Schemas)? }),
            ("patternProperties" | "dependentSchemas" | "dependencies", _) => {
                self.size(member, Members::Schemas)
            }
            ("$ref", Value::String(target)) => self.expand_reference(target),
            ("$dynamicRef" | "$recursiveRef", Value::String(_)) => {
                Err(format!("{name} is not supported: use $ref"))
            }
            ("$id" | "id", Value::String(_)) => Err("$id is allowed only in the root schema".to_owned()),
            _ => self.size(member, Members::Keywords),
        }
    }

    fn expand_reference(&mut self, target: &'a str) -> Result<Size, String> {
        if let Some(known) = self.known.get(target).copied() {
            self.check_levels(known.levels)?;
            return Ok(known);
        }
        let Some(pointer) = target.strip_prefix('#').filter(|rest| rest.is_empty() || rest.starts_with('/'))
        else {
            return Err(format!(
                "$ref {target:?} must refer to a part of the same schema, such as \"#/$defs/address\""
            ));
        };
        // The target encloses a reference that is being expanded, so expansion would never end.
        let encloses = |other: &&str| {
            let other = other.trim_start_matches('#');
            pointer == other || other.strip_prefix(pointer).is_some_and(|rest| rest.starts_with('/'))
        };
        if pointer.is_empty() || self.expanding.iter().any(encloses) {
            return Err(format!("$ref {target:?} is recursive, which is not supported"));
        }
        let decoded = percent_encoding::percent_decode_str(pointer).decode_utf8_lossy();
        // The validator resolves the reference itself. With an invalid escape, it could find another part.
        Pointer::parse(&decoded).map_err(|why| format!("$ref {target:?} is invalid: {why}"))?;
        let root = self.root;
        let found = root.pointer(&decoded).ok_or_else(|| format!("$ref {target:?} does not exist"))?;
        self.expanding.push(target);
        let size = self.size(found, Members::Keywords)?;
        self.expanding.pop();
        self.known.insert(target, size);
        Ok(size)
    }

    /// Rejects a schema with too many levels. `more` is the number of levels below the current one.
    /// The limit is needed because schemas are compiled and evaluated recursively.
    fn check_levels(&self, more: usize) -> Result<(), String> {
        if self.depth + more > MAX_LEVELS {
            return Err(format!(
                "the schema has more than {MAX_LEVELS} levels after its references are expanded"
            ));
        }
        Ok(())
    }
}

impl Size {
    const LEAF: Self = Self { parts: 1, levels: 1, passes: 0, copied_bytes: 0 };

    fn add(&mut self, inner: Self, members: Members) {
        self.passes = match members {
            Members::Properties => self.passes.max(inner.passes),
            _ => self.passes.saturating_add(inner.passes),
        };
        self.parts = self.parts.saturating_add(inner.parts);
        self.copied_bytes = self.copied_bytes.saturating_add(inner.copied_bytes);
        self.levels = self.levels.max(inner.levels);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_error(schema: &str) -> String {
        Schema::parse(schema.as_bytes()).expect_err(schema)
    }

    #[test]
    fn no_string_is_parsed_again() {
        let hidden = r#"{"$serde_json::private::RawValue": "{\"age\": 1}"}"#;
        assert!(check(r#"{"required": ["age"]}"#, hidden).is_err());
        let draft_7 = r#"{"$schema": "http://json-schema.org/draft-07/schema#",
                          "contentMediaType": "application/json", "format": "regex"}"#;
        assert_eq!(check(draft_7, r#""[""#), Ok(()));
    }

    #[test]
    fn the_validator_finds_the_part_that_was_measured() {
        for target in ["#/default/~~1", "#/default/%7E~1"] {
            let schema = json!({"default": {"~/": true, "~~1": {"$ref": "#"}}, "$ref": target});
            assert!(parse_error(&schema.to_string()).contains("invalid escape"));
        }
        let with_known_id = r##"{"$id": "https://json-schema.org/draft/2020-12/schema",
                                 "properties": {"definitions": false}, "$ref": "#/properties/definitions"}"##;
        assert!(check(with_known_id, "{}").is_err());
    }

    #[test]
    fn the_copies_of_subschemas_count() {
        let values = vec![r#"[{"":{"":{"":0}}}]"#; 500].join(",");
        let nested =
            |levels| format!(r#"{}{{"enum":[{values}]}}{}"#, r#"{"not":"#.repeat(levels), "}".repeat(levels));
        let mut schema = None;
        let heap =
            allocation_counter::measure(|| schema = Some(Schema::parse(nested(10).as_bytes()).unwrap()));
        assert!(heap.bytes_current as usize <= schema.unwrap().memory_bytes(), "{heap:?}");
        assert!(parse_error(&nested(110)).contains("more than 32 MiB"));
    }

    fn check(schema: &str, value: &str) -> Result<(), String> {
        Schema::parse(schema.as_bytes()).unwrap().check(Json::parse(value.as_bytes()).unwrap())
    }

    const PERSON: &str = r##"{
        "type": "object", "required": ["name"],
        "properties": {
            "name": {"type": "string", "pattern": "^[A-Z]"},
            "age": {"type": "integer", "minimum": 0},
            "home": {"$ref": "#/$defs/address"}, "work": {"$ref": "#/$defs/address"}
        },
        "$defs": {"address": {"type": "object", "properties": {"city": {"type": "string"}}}}
    }"##;

    #[test]
    fn validation_errors_name_the_value_and_the_schema() {
        assert_eq!(check(PERSON, r#"{"name":"Ann","age":42,"home":{"city":"Bern"}}"#), Ok(()));
        let error = |value| check(PERSON, value).unwrap_err();
        let missing = error("{}");
        assert!(
            missing.contains("\"name\" is a required property") && missing.contains("/required"),
            "{missing}"
        );
        let city = error(r#"{"name":"Ann","home":{"city":7}}"#);
        assert!(city.contains("at /home/city") && city.contains("/type"), "{city}");
        assert!(error(r#"{"name":"ann"}"#).contains("does not match"));
        assert!(error("[]").contains("as a whole"));
        assert!(error(r#"{"name":"Ann","age":1e400}"#).contains("out of range"));
    }

    #[test]
    fn the_work_counts_the_subschemas_that_apply_to_the_same_byte() {
        let passes = |schema: &str| Schema::parse(schema.as_bytes()).unwrap().work_bytes(1);
        assert_eq!(passes(PERSON), 4);
        assert_eq!(passes(r#"{"properties":{"a":{},"b":{},"c":{}}}"#), 2);
        assert_eq!(passes(r#"{"patternProperties":{"a":{},"b":{},"c":true}}"#), 4);
        assert_eq!(passes(r#"{"anyOf":[{},{}],"unevaluatedItems":false}"#), 8);
        assert_eq!(passes(&format!(r#"{{"enum":{:?}}}"#, (0..160).collect::<Vec<_>>())), 11);
    }

    #[test]
    fn invalid_schemas_are_rejected() {
        for (schema, why) in [
            ("", "not JSON"),
            ("[]", "an object, true or false"),
            (r#"{"type":"strin"}"#, "the schema is invalid"),
            (r#"{"minimum":"1"}"#, "the schema is invalid"),
            (r#"{"pattern":"("}"#, "the schema is invalid"),
            (r#"{"pattern":"(?=a)"}"#, "the schema is invalid"),
            (r#"{"pattern":"(a{1000}){1000}"}"#, "the schema is invalid"),
            (r#"{"$schema":"https://example.com/mine"}"#, "unsupported $schema"),
            (r#"{"$ref":"https://example.com/x"}"#, "a part of the same schema"),
            (r#"{"$ref":"other.json#/a"}"#, "a part of the same schema"),
            (r##"{"$ref":"#/$defs/no"}"##, "does not exist"),
            (r##"{"$ref":"#"}"##, "is recursive"),
            (r##"{"properties":{"a":{"$ref":"#"}}}"##, "is recursive"),
            (r##"{"$defs":{"a":{"$ref":"#/$defs/b"},"b":{"items":{"$ref":"#/$defs/a"}}}}"##, "is recursive"),
            (r##"{"$defs":{"a":{"items":{"$ref":"#/$defs"}}}}"##, "is recursive"),
            (r##"{"$dynamicRef":"#x"}"##, "is not supported"),
            (r#"{"properties":{"a":{"$id":"x"}}}"#, "only in the root schema"),
        ] {
            let error = parse_error(schema);
            assert!(error.contains(why), "{schema}: {error}");
        }
        assert!(
            parse_error(&format!(r#"{{"title":"{}"}}"#, "x".repeat(MAX_SCHEMA_BYTES)))
                .contains("the limit is 65536")
        );
    }

    #[test]
    fn the_size_after_expanding_references_is_limited() {
        let level = |at: usize| {
            format!(r##""a{at}":{{"allOf":[{{"$ref":"#/$defs/a{0}"}},{{"$ref":"#/$defs/a{0}"}}]}}"##, at + 1)
        };
        let levels: Vec<_> = (0..40).map(level).collect();
        let schema = format!(r##"{{"$ref":"#/$defs/a0","$defs":{{{},"a40":{{}}}}}}"##, levels.join(","));
        assert!(parse_error(&schema).contains("more than 20000 parts"));
    }

    #[test]
    fn the_memory_of_the_groups_in_a_pattern_is_limited() {
        let schema = format!(r#"{{"pattern": "{}[ab]{{3000}}"}}"#, "()".repeat(8_000));
        assert!(parse_error(&schema).contains("the limit is 128 MiB"));
    }

    #[test]
    fn the_number_of_levels_is_limited() {
        let level = |at: usize| format!(r##""a{at}":{{"items":{{"$ref":"#/$defs/a{}"}}}}"##, at + 1);
        let chain = |levels: usize, order: fn(&mut Vec<String>)| {
            let mut levels: Vec<_> = (0..levels).map(level).chain([format!(r#""a{levels}":{{}}"#)]).collect();
            order(&mut levels);
            format!(r##"{{"$ref":"#/$defs/a0","$defs":{{{}}}}}"##, levels.join(","))
        };
        assert!(Schema::parse(chain(50, |_| {}).as_bytes()).is_ok());
        assert!(parse_error(&chain(1_000, |_| {})).contains("more than 200 levels"));
        assert!(parse_error(&chain(1_000, |levels| levels.reverse())).contains("more than 200 levels"));
    }

    #[test]
    fn names_of_properties_are_not_treated_as_keywords() {
        let schema = r##"{"properties":{"enum":{"items":{"$ref":"#/properties/enum"}}}}"##;
        assert!(parse_error(schema).contains("is recursive"));
        assert!(Schema::parse(br#"{"properties":{"id":{"type":"string"},"$id":{"const":1}}}"#).is_ok());
    }

    #[test]
    fn data_and_names_that_look_like_references_are_ignored() {
        let schema = r#"{"enum":[{"$ref":"https://example.com"}],"default":{"$ref":"x"}}"#;
        assert!(Schema::parse(schema.as_bytes()).is_ok());
        assert!(Schema::parse(br#"{"properties":{"$ref":{"type":"string"}}}"#).is_ok());
        assert!(Schema::parse(b"true").is_ok());
        assert!(check("false", "1").is_err());
    }
}
