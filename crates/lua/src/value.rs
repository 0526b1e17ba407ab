//! Lua values as Rust sees them during one [`Frame`](crate::Frame).
//!
//! Invariant: a handle with the lifetime `'f` points to a live object of the state of frame `'f`. Only frames create
//! handles, and no garbage is collected while a frame exists.

use std::ffi::c_int;
use std::marker::PhantomData;
use std::{ptr, slice};

use mlua_sys::{
    LUA_TBOOLEAN, LUA_TFUNCTION, LUA_TLIGHTUSERDATA, LUA_TNIL, LUA_TNUMBER, LUA_TSTRING, LUA_TTABLE,
    LUA_TTHREAD,
};

use crate::sys::{self, Payload, Pointer, RawValue};

/// Makes `'f` invariant, so that handles of two frames cannot be mixed.
pub(crate) type Brand<'f> = PhantomData<fn(&'f ()) -> &'f ()>;

/// The NaN that x86-64 computes. Other CPUs compute other bits, which `struct.pack` would show.
const NAN: f64 = f64::from_bits(0xfff8 << 48);

/// A Lua value.
#[derive(Debug, Clone, Copy)]
pub enum Value<'f> {
    /// `nil`
    Nil,
    /// `true` or `false`
    Boolean(bool),
    /// A number. Every NaN that is read from Lua has the same bits.
    Number(f64),
    /// A string.
    String(LuaString<'f>),
    /// A table.
    Table(Table<'f>),
    /// The null pointer, which is `cjson.null`.
    Null,
    /// A function, coroutine or userdata.
    Object(Object<'f>),
}

/// A Lua string.
#[derive(Debug, Clone, Copy)]
pub struct LuaString<'f>(pub(crate) Pointer, pub(crate) Brand<'f>);

/// A Lua table.
#[derive(Debug, Clone, Copy)]
pub struct Table<'f>(pub(crate) Pointer, pub(crate) Brand<'f>);

/// A function, coroutine or userdata.
#[derive(Debug, Clone, Copy)]
pub struct Object<'f>(pub(crate) Pointer, pub(crate) c_int, pub(crate) Brand<'f>);

impl<'f> Value<'f> {
    /// The result of Lua's `type`.
    pub fn type_name(self) -> &'static str {
        match self {
            Value::Nil => "nil",
            Value::Boolean(_) => "boolean",
            Value::Number(_) => "number",
            Value::String(_) => "string",
            Value::Table(_) => "table",
            Value::Object(Object(_, LUA_TFUNCTION, _)) => "function",
            Value::Object(Object(_, LUA_TTHREAD, _)) => "thread",
            Value::Null | Value::Object(_) => "userdata",
        }
    }

    /// Whether this is `nil`.
    #[inline]
    pub fn is_nil(self) -> bool {
        matches!(self, Value::Nil)
    }

    /// Whether this is a function.
    pub fn is_function(self) -> bool {
        matches!(self, Value::Object(Object(_, LUA_TFUNCTION, _)))
    }

    /// Whether a table can have this key: anything but `nil` and NaN.
    #[inline]
    pub fn is_valid_key(self) -> bool {
        !matches!(self, Value::Nil) && !matches!(self, Value::Number(number) if number.is_nan())
    }

    /// # Safety
    /// `raw` is a value of the state of frame `'f`.
    #[inline]
    pub(crate) unsafe fn from_raw(raw: RawValue) -> Value<'f> {
        // SAFETY: the tag says which field is initialized.
        unsafe {
            match raw.tag {
                LUA_TNIL => Value::Nil,
                LUA_TBOOLEAN => Value::Boolean(raw.payload.boolean != 0),
                LUA_TNUMBER => Value::Number(canonical(raw.payload.number)),
                LUA_TSTRING => Value::String(LuaString(raw.payload.pointer, PhantomData)),
                LUA_TTABLE => Value::Table(Table(raw.payload.pointer, PhantomData)),
                LUA_TLIGHTUSERDATA => Value::Null,
                tag => Value::Object(Object(raw.payload.pointer, tag, PhantomData)),
            }
        }
    }

    #[inline]
    pub(crate) fn to_raw(self) -> RawValue {
        let (payload, tag) = match self {
            Value::Nil => (Payload { pointer: ptr::null_mut() }, LUA_TNIL),
            Value::Boolean(truth) => (Payload { boolean: c_int::from(truth) }, LUA_TBOOLEAN),
            Value::Number(number) => (Payload { number }, LUA_TNUMBER),
            Value::String(LuaString(pointer, _)) => (Payload { pointer }, LUA_TSTRING),
            Value::Table(Table(pointer, _)) => (Payload { pointer }, LUA_TTABLE),
            Value::Null => (Payload { pointer: ptr::null_mut() }, LUA_TLIGHTUSERDATA),
            Value::Object(Object(pointer, tag, _)) => (Payload { pointer }, tag),
        };
        RawValue { payload, tag }
    }
}

#[inline]
pub(crate) fn canonical(number: f64) -> f64 {
    if number.is_nan() { NAN } else { number }
}

impl<'f> LuaString<'f> {
    /// The contents.
    #[inline]
    pub fn bytes(self) -> &'f [u8] {
        let mut len = 0;
        // SAFETY: the string is alive for `'f`, and strings are immutable.
        unsafe {
            let start = sys::quorate_bytes(self.0, &mut len);
            slice::from_raw_parts(start, len)
        }
    }
}

impl<'f> Table<'f> {
    /// The metatable, if there is one.
    pub fn metatable(self) -> Option<Table<'f>> {
        // SAFETY: the table is alive, and so is its metatable.
        let pointer = unsafe { sys::quorate_metatable(self.0) };
        (!pointer.is_null()).then_some(Table(pointer, PhantomData))
    }

    /// Sets the metatable.
    pub fn set_metatable(self, metatable: Table<'f>) {
        // SAFETY: both tables are alive and of one state.
        unsafe { sys::quorate_setmetatable(self.0, metatable.0) }
    }

    /// Makes the table read-only for Lua code. [`Frame::set`](crate::Frame::set) can still change it.
    pub fn freeze(self) {
        // SAFETY: the table is alive.
        unsafe { sys::quorate_freeze(self.0) }
    }

    /// Sets a flag that Lua code cannot see.
    pub fn tag(self) {
        // SAFETY: the table is alive.
        unsafe { sys::quorate_tag(self.0) }
    }

    /// Whether [`Table::tag`] was called.
    pub fn is_tagged(self) -> bool {
        // SAFETY: the table is alive.
        unsafe { sys::quorate_istagged(self.0) != 0 }
    }
}

impl From<bool> for Value<'_> {
    #[inline]
    fn from(truth: bool) -> Self {
        Value::Boolean(truth)
    }
}

impl From<f64> for Value<'_> {
    #[inline]
    fn from(number: f64) -> Self {
        Value::Number(number)
    }
}

impl From<usize> for Value<'_> {
    #[inline]
    fn from(number: usize) -> Self {
        Value::Number(number as f64)
    }
}

impl<'f> From<LuaString<'f>> for Value<'f> {
    #[inline]
    fn from(string: LuaString<'f>) -> Self {
        Value::String(string)
    }
}

impl<'f> From<Table<'f>> for Value<'f> {
    #[inline]
    fn from(table: Table<'f>) -> Self {
        Value::Table(table)
    }
}
