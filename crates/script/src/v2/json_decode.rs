//! `cjson.decode`. Open tables are kept in a list, so that no input can exhaust the thread's stack.

use quorate_lua::{Frame, Raise, Table, Value};

use super::args::{Args, message, wrapped};
use super::json::{ARRAY_MARK, options};
use super::output::VALUE_STEPS;
use super::run::Run;
use crate::codec::json::JsonOptions;
use crate::codec::json_lexer::{Lexer, Token};

/// The capacity with which a table starts, unless it is empty. It saves the first three rehashes.
const FIRST_CAPACITY: usize = 4;

pub(super) fn decode(run: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    if args.count() != 1 {
        return Err(args.bad_argument(1, "expected 1 argument"));
    }
    let text = args.bytes(1)?;
    args.charge(text.len() / 16)?;
    if text.len() >= 2 && (text[0] == 0 || text[1] == 0) {
        return Err(message("JSON parser does not support UTF-16 or UTF-32"));
    }
    let options = *options(run, args);
    let mut decoder = Decoder {
        frame: args.frame,
        options,
        lexer: Lexer::new(&text, options.decode_invalid),
        open: Vec::new(),
    };
    let value = decoder.document()?;
    match decoder.lexer.next() {
        Token::End => args.push_result(value),
        other => Err(decoder.expected("the end", &other)),
    }
}

struct Decoder<'t, 'f> {
    frame: Frame<'f>,
    options: JsonOptions,
    lexer: Lexer<'t>,
    /// Each open table, with the key of its next value: a string in an object, a number in an array.
    open: Vec<(Table<'f>, Value<'f>)>,
}

impl<'t, 'f> Decoder<'t, 'f> {
    fn document(&mut self) -> Result<Value<'f>, Raise> {
        let first = self.lexer.next();
        let mut value = self.descend(first)?;
        while let Some((table, key)) = self.open.pop() {
            self.frame.set(table, key, value)?;
            let key = match (self.lexer.next(), key) {
                (Token::ArrayEnd, Value::Number(_)) | (Token::ObjectEnd, Value::String(_)) => {
                    value = table.into();
                    continue;
                }
                (Token::Comma, Value::Number(index)) => Value::Number(index + 1.0),
                (Token::Comma, _) => {
                    let token = self.lexer.next();
                    self.key(token)?
                }
                (other, Value::Number(_)) => return Err(self.expected("comma or array end", &other)),
                (other, _) => return Err(self.expected("comma or object end", &other)),
            };
            self.open.push((table, key));
            let token = self.lexer.next();
            value = self.descend(token)?;
        }
        Ok(value)
    }

    /// Opens tables until it has read a scalar or an empty table, and returns that.
    fn descend(&mut self, mut token: Token<'t>) -> Result<Value<'f>, Raise> {
        loop {
            self.frame.charge(VALUE_STEPS)?;
            let is_array = match token {
                Token::Text(text) => return Ok(self.frame.string(text)?.into()),
                Token::Number(number) => return Ok(number.into()),
                Token::Boolean(truth) => return Ok(truth.into()),
                Token::Null => return Ok(Value::Null),
                Token::ArrayBegin => true,
                Token::ObjectBegin => false,
                other => return Err(self.expected("value", &other)),
            };
            if self.open.len() as i64 >= self.options.decode_depth_max {
                return Err(message(self.lexer.too_deep(self.open.len() + 1)));
            }
            token = self.lexer.next();
            match (&token, is_array) {
                (Token::ArrayEnd, true) => return Ok(self.array(0)?.into()),
                (Token::ObjectEnd, false) => return Ok(self.frame.table(0, 0)?.into()),
                (_, true) => self.open.push((self.array(FIRST_CAPACITY)?, Value::Number(1.0))),
                (_, false) => {
                    let key = self.key(token)?;
                    self.open.push((self.frame.table(0, FIRST_CAPACITY)?, key));
                    token = self.lexer.next();
                }
            }
        }
    }

    fn array(&self, capacity: usize) -> Result<Table<'f>, Raise> {
        let array = self.frame.table(capacity, 0)?;
        if self.options.marks_arrays {
            array.set_metatable(wrapped(self.frame, ARRAY_MARK, true)?);
        }
        Ok(array)
    }

    /// Reads a key and its colon.
    fn key(&mut self, token: Token<'t>) -> Result<Value<'f>, Raise> {
        let Token::Text(key) = token else { return Err(self.expected("object key string", &token)) };
        match self.lexer.next() {
            Token::Colon => Ok(self.frame.string(key)?.into()),
            other => Err(self.expected("colon", &other)),
        }
    }

    fn expected(&self, what: &str, found: &Token<'_>) -> Raise {
        message(self.lexer.expected(what, found))
    }
}
