//! JSON schemas of tables, and values that are validated with them. Neither may cause a panic or a
//! stack overflow, and every rejection must have an error message.

use json::schema::Schema;
use json::text::Json;

pub fn run(input: (&[u8], &[u8])) {
    let (schema, value) = input;
    match Schema::parse(schema) {
        Ok(schema) => {
            if let Ok(value) = Json::parse(value)
                && let Err(error) = schema.check(value)
            {
                assert!(!error.is_empty());
            }
        }
        Err(error) => assert!(!error.is_empty()),
    }
}
