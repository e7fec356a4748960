//! Conversion between replies and Lua values. Inside a script, replies have their RESP2 form.

use mlua::{Lua, Result, Table, Value};

use crate::server::reply::Reply;

/// The deepest nesting of a returned table. A table can contain itself.
const MAX_DEPTH: usize = 32;

/// Converts an argument of `redis.call`. Returns `None` unless it is a string or a number.
pub(super) fn to_argument(value: &Value) -> Option<Vec<u8>> {
    if let Value::String(text) = value {
        return Some(text.as_bytes().to_vec());
    }

    let text = match value.as_integer() {
        Some(integer) => integer.to_string(),
        None => value.as_number()?.to_string(),
    };
    Some(text.into_bytes())
}

/// Converts a command's reply to the result of `redis.pcall`.
pub(super) fn to_lua(lua: &Lua, reply: Reply) -> Result<Value> {
    let string = |bytes: &[u8]| lua.create_string(bytes).map(Value::String);
    let field = |name: &str, text: &[u8]| {
        lua.create_table_from([(name, string(text)?)])
            .map(Value::Table)
    };

    match reply {
        Reply::Simple(text) => field("ok", text.as_bytes()),
        Reply::Status(text) => field("ok", &text),
        Reply::Error(text) => field("err", &text),
        Reply::Integer(number) => Ok(Value::Number(number as f64)),
        Reply::Bulk(bytes) | Reply::Verbatim(bytes) => string(&bytes),
        Reply::Double(number) => string(number.to_string().as_bytes()),
        Reply::Null => Ok(Value::Boolean(false)),
        Reply::Array(items) => sequence(lua, items.into_iter()),
        Reply::Map(pairs) => sequence(lua, pairs.into_iter().flat_map(<[Reply; 2]>::from)),
        Reply::Pairs(rows) | Reply::Pushes(rows) => sequence(lua, rows.into_iter().flatten()),
    }
}

fn sequence(lua: &Lua, items: impl Iterator<Item = Reply>) -> Result<Value> {
    let values = items
        .map(|item| to_lua(lua, item))
        .collect::<Result<Vec<_>>>()?;
    lua.create_sequence_from(values).map(Value::Table)
}

/// Converts a script's result to its reply.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "servers reply with null for every other type"
)]
#[expect(
    clippy::cast_possible_truncation,
    reason = "servers truncate numbers to integers"
)]
pub(super) fn to_reply(value: &Value, depth: usize) -> Result<Reply> {
    Ok(match value {
        Value::Boolean(true) => Reply::ONE,
        Value::Integer(_) => value.as_i64().map_or(Reply::Null, Reply::Integer),
        Value::Number(number) => Reply::Integer(*number as i64),
        Value::String(text) => Reply::Bulk(text.as_bytes().to_vec()),
        Value::Table(table) => table_to_reply(table, depth)?,
        _ => Reply::Null,
    })
}

fn table_to_reply(table: &Table, depth: usize) -> Result<Reply> {
    if depth == MAX_DEPTH {
        return Err(mlua::Error::runtime(
            "the script's reply is nested too deeply",
        ));
    }

    if let Value::String(text) = table.raw_get("err")? {
        return Ok(Reply::Error(text.as_bytes().to_vec()));
    }
    if let Value::String(text) = table.raw_get("ok")? {
        return Ok(Reply::Status(text.as_bytes().to_vec()));
    }

    let items = table
        .sequence_values()
        .map(|item| to_reply(&item?, depth + 1));
    items.collect::<Result<_>>().map(Reply::Array)
}
