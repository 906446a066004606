//! Converts between the values of a script, and commands and replies, as Redis 7 does.
//!
//! Tables are read without their metatables, so no code of the script runs here.

use bytes::Bytes;
use mlua::{IntoLua, Lua, LuaString, Result, Table, Value};
use redis_commands::reply::{Version, format_double};
use redis_commands::{Error, Reply};

use crate::budget::{Budget, MAX_DEPTH};
use crate::number;

/// Converts one command and its reply, or the result of a script.
pub(crate) struct Conversion<'a> {
    lua: &'a Lua,
    budget: &'a Budget,
    /// What the script has selected with `redis.setresp`.
    version: Version,
    /// A value counts each time that it is referenced.
    copied_bytes: usize,
}

impl<'a> Conversion<'a> {
    pub(crate) fn new(lua: &'a Lua, budget: &'a Budget, protocol: u8) -> Self {
        let version = if protocol == 3 { Version::Resp3 } else { Version::Resp2 };
        Self { lua, budget, version, copied_bytes: 0 }
    }

    /// The words of a command. None: an argument is neither a string nor a number.
    pub(crate) fn words(&mut self, arguments: &[Value]) -> Result<Option<Vec<Bytes>>> {
        let word = |argument: &Value| {
            Ok(match argument {
                Value::String(text) => Some(self.copy(text)?),
                Value::Integer(number) => Some(number.to_string().into()),
                Value::Number(number) => Some(number::format(*number, 17).into()),
                _ => None,
            })
        };
        arguments.iter().map(word).collect()
    }

    /// The reply of a command, for the script.
    pub(crate) fn value(&self, reply: &Reply) -> Result<Value> {
        self.budget.step()?;
        let is_resp3 = self.version == Version::Resp3;
        let string = |bytes: &[u8]| self.lua.create_string(bytes).map(Value::String);
        match reply {
            Reply::Status(text) => self.tagged("ok", *text),
            Reply::RawStatus(text) => self.tagged("ok", string(text)?),
            Reply::Error(text) => self.tagged("err", text.as_str()),
            Reply::RawError(text) => self.tagged("err", string(text)?),
            Reply::Integer(number) => Ok(Value::Number(*number as f64)),
            Reply::Double(number) if is_resp3 => self.tagged("double", *number),
            Reply::Double(number) => string(format_double(*number).as_bytes()),
            Reply::Boolean(value) if is_resp3 => Ok(Value::Boolean(*value)),
            Reply::Boolean(value) => Ok(Value::Integer((*value).into())),
            Reply::Bulk(bytes) | Reply::Encoded(bytes) => string(bytes),
            Reply::Text(text) if is_resp3 => self.tagged(
                "verbatim_string",
                self.lua.create_table_from([("format", "txt"), ("string", text)])?,
            ),
            Reply::Text(text) => string(text.as_bytes()),
            Reply::Null | Reply::NullArray => Ok(if is_resp3 { Value::Nil } else { Value::Boolean(false) }),
            Reply::Set(members) if is_resp3 => {
                let set = self.lua.create_table()?;
                members.iter().try_for_each(|member| set.raw_set(self.value(member)?, true))?;
                self.tagged("set", set)
            }
            Reply::Array(all) | Reply::Set(all) | Reply::Push(all) | Reply::Each(all) => {
                self.array(all.iter().map(|reply| self.value(reply)))
            }
            Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Entries(pairs) => {
                let both = |(name, value): &(Reply, Reply)| [self.value(name), self.value(value)].into_iter();
                match (reply, is_resp3) {
                    (Reply::Pairs(_), true) | (Reply::Entries(_), false) => {
                        self.array(pairs.iter().map(|pair| self.array(both(pair))))
                    }
                    (_, false) => self.array(pairs.iter().flat_map(both)),
                    (_, true) => {
                        let map = self.lua.create_table()?;
                        for (name, value) in pairs {
                            map.raw_set(self.value(name)?, self.value(value)?)?;
                        }
                        self.tagged("map", map)
                    }
                }
            }
        }
    }

    /// The result of the script, for its client.
    pub(crate) fn reply(&mut self, value: &Value, depth: usize) -> Result<Reply> {
        self.count(size_of::<Reply>())?;
        Ok(match value {
            Value::String(text) => Reply::Bulk(self.copy(text)?),
            Value::Integer(number) => Reply::Integer(*number),
            Value::Number(number) => Reply::Integer(*number as i64),
            Value::Boolean(value) if self.version == Version::Resp3 => Reply::Boolean(*value),
            Value::Boolean(true) => Reply::Integer(1),
            Value::Table(table) if depth < MAX_DEPTH => self.table_reply(table, depth + 1)?,
            Value::Table(_) => {
                let message = format!("the result of the script has more than {MAX_DEPTH} nested tables");
                return Err(self.budget.abort(Error::over_limit(message)));
            }
            _ => Reply::Null,
        })
    }

    fn table_reply(&mut self, table: &Table, depth: usize) -> Result<Reply> {
        if let Some(reply) = self.scalar_reply(table)? {
            return Ok(reply);
        }
        if let Value::Table(map) = table.raw_get("map")? {
            let mut pairs = Vec::new();
            map.for_each(|name: Value, value: Value| {
                pairs.push((self.reply(&name, depth)?, self.reply(&value, depth)?));
                Ok(())
            })?;
            return Ok(Reply::Map(pairs));
        }
        let mut replies = Vec::new();
        if let Value::Table(set) = table.raw_get("set")? {
            set.for_each(|member: Value, _: Value| {
                self.reply(&member, depth).map(|reply| replies.push(reply))
            })?;
            return Ok(Reply::Set(replies));
        }
        for element in table.sequence_values() {
            replies.push(self.reply(&element?, depth)?);
        }
        Ok(Reply::Array(replies))
    }

    /// The reply of a table that stands for a single value, such as `{ok = 'OK'}`.
    fn scalar_reply(&mut self, table: &Table) -> Result<Option<Reply>> {
        if let Value::String(text) = table.raw_get("err")? {
            return Ok(Some(error_reply(self.copy(&text)?.into())));
        }
        if let Value::String(text) = table.raw_get("ok")? {
            return Ok(Some(Reply::RawStatus(self.copy(&text)?)));
        }
        if let Some(number) = number::of(&table.raw_get("double")?) {
            return Ok(Some(Reply::Double(number)));
        }
        if let Value::String(digits) = table.raw_get("big_number")? {
            return Ok(Some(Reply::Bulk(self.copy(&digits)?)));
        }
        if let Value::Table(verbatim) = table.raw_get("verbatim_string")?
            && let Value::String(text) = verbatim.raw_get("string")?
        {
            let text = String::from_utf8(self.copy(&text)?.into());
            return Ok(Some(text.map_or_else(|error| Reply::bulk(error.into_bytes()), Reply::Text)));
        }
        Ok(None)
    }

    fn array(&self, values: impl Iterator<Item = Result<Value>>) -> Result<Value> {
        let array = self.lua.create_table_with_capacity(values.size_hint().0, 0)?;
        values.zip(1..).try_for_each(|(value, index)| array.raw_seti(index, value?))?;
        Ok(Value::Table(array))
    }

    fn tagged(&self, tag: &str, value: impl IntoLua) -> Result<Value> {
        self.lua.create_table_from([(tag, value)]).map(Value::Table)
    }

    fn copy(&mut self, text: &LuaString) -> Result<Bytes> {
        let bytes = text.as_bytes();
        self.count(bytes.len())?;
        Ok(Bytes::copy_from_slice(&bytes))
    }

    fn count(&mut self, bytes: usize) -> Result<()> {
        self.copied_bytes += bytes;
        self.budget.check_size(self.lua, self.copied_bytes)?;
        self.budget.step()
    }
}

/// An error whose first word is its code.
pub(crate) fn error_reply(text: Vec<u8>) -> Reply {
    String::from_utf8(text).map_or_else(|error| Reply::RawError(error.into_bytes().into()), Reply::Error)
}
