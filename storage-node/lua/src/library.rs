//! The libraries that Redis adds to Lua. Their versions in C had several flaws of memory safety.

use std::sync::Arc;

use mlua::{BorrowedBytes, Error, IntoLuaMulti, Lua, MultiValue, Result, Table, Value, Variadic};

use crate::budget::Budget;
use crate::program::{self, SCRIPT_NAME};

mod bit;
mod cjson;
mod cmsgpack;
mod structs;

/// The number of results of one call, as in Lua 5.1.
const MAX_RESULTS: usize = 8000;

/// The functions of a library, with their names.
type Functions = &'static [(&'static str, fn(&Call<'_>) -> Result<MultiValue>)];

/// `sandbox.luau` has the rest of this library.
const REDIS: Functions = &[("sha1hex", |call| call.result(program::digest(&call.string(0)?)))];

/// A call of a function.
struct Call<'a> {
    lua: &'a Lua,
    budget: &'a Budget,
    name: &'static str,
    arguments: &'a [Value],
}

/// Adds the libraries to the globals.
pub(crate) fn install(lua: &Lua, budget: &Arc<Budget>) -> Result<()> {
    let libraries = [
        ("bit", bit::FUNCTIONS),
        ("cjson", cjson::FUNCTIONS),
        ("cmsgpack", cmsgpack::FUNCTIONS),
        ("redis", REDIS),
        ("struct", structs::FUNCTIONS),
    ];
    for (library_name, functions) in libraries {
        let library = lua.create_table()?;
        for &(name, function) in functions {
            let budget = Arc::clone(budget);
            let function = lua.create_function(move |lua, arguments: Variadic<Value>| {
                let call = Call { lua, budget: &budget, name, arguments: &arguments };
                function(&call).map_err(|error| with_position(lua, error))
            })?;
            library.raw_set(name, function)?;
        }
        lua.globals().raw_set(library_name, library)?;
    }
    lua.globals().raw_get::<Table>("cjson")?.raw_set("null", Value::NULL)
}

impl Call<'_> {
    /// Checks that a string fits twice: it is built outside of the interpreter, and then copied.
    fn check_result_size(&self, bytes: usize) -> Result<()> {
        self.budget.check_size(self.lua, 2 * bytes)
    }

    /// An argument as a string. A number is converted. The first argument has the index 0.
    fn string(&self, index: usize) -> Result<BorrowedBytes> {
        let text = self.lua.coerce_string(self.arguments.get(index).cloned().unwrap_or_default())?;
        text.map(|text| text.as_bytes()).ok_or_else(|| self.wrong_type(index, "string"))
    }

    /// An argument as a number. A string is converted.
    fn number(&self, index: usize) -> Result<f64> {
        self.budget.step()?;
        let number = self.lua.coerce_number(self.arguments.get(index).cloned().unwrap_or_default())?;
        number.ok_or_else(|| self.wrong_type(index, "number"))
    }

    fn integer_or(&self, index: usize, default: i64) -> Result<i64> {
        if self.arguments.get(index).is_none_or(Value::is_nil) {
            Ok(default)
        } else {
            Ok(self.number(index)? as i64)
        }
    }

    fn result(&self, values: impl IntoLuaMulti) -> Result<MultiValue> {
        self.lua.pack_multi(values)
    }

    fn string_result(&self, bytes: &[u8]) -> Result<MultiValue> {
        self.result(self.lua.create_string(bytes)?)
    }

    fn bad_argument(&self, index: usize, why: &str) -> Error {
        Error::runtime(format!("bad argument #{} to '{}' ({why})", index + 1, self.name))
    }

    fn wrong_type(&self, index: usize, expected: &str) -> Error {
        let found = self.arguments.get(index).map_or("no value", type_name);
        self.bad_argument(index, &format!("{expected} expected, got {found}"))
    }
}

/// The name of a type in Lua 5.1.
fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
    }
}

/// The largest key of a table and the number of its keys, if all are positive integers.
fn array_shape(budget: &Budget, table: &Table) -> Result<Option<(usize, usize)>> {
    let mut largest = 0;
    let mut count = 0;
    for pair in table.pairs::<Value, Value>() {
        budget.step()?;
        let Value::Integer(index @ 1..) = pair?.0 else { return Ok(None) };
        largest = largest.max(index as usize);
        count += 1;
    }
    Ok(Some((largest, count)))
}

/// Adds the line of the call to an error, as the functions of Lua do.
fn with_position(lua: &Lua, error: Error) -> Error {
    let line = lua.inspect_stack(1, |caller| caller.current_line()).flatten();
    match (error, line) {
        (Error::RuntimeError(message), Some(line)) => {
            Error::runtime(format!("{SCRIPT_NAME}:{line}: {message}"))
        }
        (error, _) => error,
    }
}
