//! Reading JSON, with the errors of Redis' library.

use mlua::{Lua, Result, Table, Value};

use crate::codec::json::JsonOptions;
use crate::codec::json_lexer::{Lexer, Token};
use crate::v1::arguments::Arguments;
use crate::v1::meter::Meter;
use crate::v1::raise;

pub(super) fn decode(lua: &Lua, meter: &Meter, options: JsonOptions, args: &Arguments) -> Result<Value> {
    if args.len() != 1 {
        return Err(Arguments::bad_argument(lua, "decode", 1, "expected 1 argument"));
    }
    let string = args.string(lua, "decode", 1)?;
    let bytes = &*string.as_bytes();
    raise::charge(meter, bytes.len() / 8)?;
    if bytes.len() >= 2 && (bytes[0] == 0 || bytes[1] == 0) {
        return Err(raise::text(lua, "JSON parser does not support UTF-16 or UTF-32"));
    }
    let mut reader = Reader { lua, meter, options, lexer: Lexer::new(bytes, options.decode_invalid) };
    let first = reader.lexer.next();
    let value = reader.value(first)?;
    match reader.lexer.next() {
        Token::End => Ok(value),
        other => reader.expected("the end", &other),
    }
}

/// A partly read table.
struct Open {
    table: Table,
    is_object: bool,
    /// The key whose value comes next.
    key: Option<Vec<u8>>,
    items: usize,
}

impl Open {
    fn add(&mut self, lua: &Lua, value: Value) -> Result<()> {
        match self.key.take() {
            Some(key) => self.table.raw_set(lua.create_string(key)?, value),
            None => {
                self.items += 1;
                self.table.raw_set(self.items, value)
            }
        }
    }
}

struct Reader<'a> {
    lua: &'a Lua,
    meter: &'a Meter,
    options: JsonOptions,
    lexer: Lexer<'a>,
}

impl<'a> Reader<'a> {
    fn expected<T>(&self, what: &str, found: &Token<'_>) -> Result<T> {
        Err(raise::text(self.lua, self.lexer.expected(what, found)))
    }

    /// Reads a value. Open tables are kept in a list, so that no input can overflow the stack.
    fn value(&mut self, first: Token<'a>) -> Result<Value> {
        let mut open: Vec<Open> = Vec::new();
        let mut token = first;
        loop {
            raise::charge(self.meter, 20)?;
            let mut value = match token {
                Token::Text(text) => {
                    raise::charge(self.meter, text.len() / 4)?;
                    Some(Value::String(self.lua.create_string(&*text)?))
                }
                Token::Number(number) => Some(Value::Number(number)),
                Token::Boolean(truth) => Some(Value::Boolean(truth)),
                Token::Null => Some(Value::NULL),
                Token::ObjectBegin | Token::ArrayBegin => {
                    self.descend(open.len() + 1)?;
                    let is_object = matches!(token, Token::ObjectBegin);
                    open.push(Open { table: self.lua.create_table()?, is_object, key: None, items: 0 });
                    None
                }
                other => return self.expected("value", &other),
            };
            // The value belongs to the innermost open table, and may be the last of it.
            let mut fresh = value.is_none();
            loop {
                let Some(table) = open.last_mut() else {
                    return Ok(value.expect("without an open table the value is whole"));
                };
                if let Some(value) = value.take() {
                    table.add(self.lua, value)?;
                }
                let next = self.lexer.next();
                match (next, table.is_object) {
                    (Token::ObjectEnd, true) | (Token::ArrayEnd, false) => {
                        value = open.pop().map(|table| Value::Table(table.table));
                        fresh = false;
                        continue;
                    }
                    (next, _) if fresh => token = next,
                    (Token::Comma, _) => token = self.lexer.next(),
                    (other, true) => return self.expected("comma or object end", &other),
                    (other, false) => return self.expected("comma or array end", &other),
                }
                break;
            }
            let table = open.last_mut().expect("the loop above ends with an open table");
            if table.is_object {
                let Token::Text(key) = token else { return self.expected("object key string", &token) };
                table.key = Some(key.into_owned());
                match self.lexer.next() {
                    Token::Colon => {}
                    other => return self.expected("colon", &other),
                }
                token = self.lexer.next();
            }
        }
    }

    fn descend(&self, depth: usize) -> Result<()> {
        if depth as i64 > self.options.decode_depth_max {
            return Err(raise::text(self.lua, self.lexer.too_deep(depth)));
        }
        Ok(())
    }
}
