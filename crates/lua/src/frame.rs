//! Safe access to the stack and the heap of a [`State`](crate::State) while no Lua code runs.
//!
//! Invariant, on which every `unsafe` block here rests: during `'f` the state is alive, is used by this thread alone, and
//! collects no garbage. The functions of `c/frame.c` neither run Lua code nor unwind.

use std::ffi::{CStr, c_int};
use std::marker::PhantomData;
use std::{iter, ptr};

use mlua_sys::LUA_TFUNCTION;

use crate::state::Raise;
use crate::sys::{self, Pointer, clamped, lua_State};
use crate::value::{Brand, LuaString, Object, Table, Value, canonical};

/// The run has exceeded a limit. [`State::exceeded`](crate::State::exceeded) says which.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Aborted;

/// A call of a native function, or a visit to the state between calls. Its values need no rooting until it ends.
#[derive(Debug, Clone, Copy)]
pub struct Frame<'f> {
    lua: *mut lua_State,
    arguments: usize,
    brand: Brand<'f>,
}

impl<'f> Frame<'f> {
    /// # Safety
    /// The module's invariant holds for `'f`, and no other frame has this lifetime.
    #[inline]
    pub(crate) unsafe fn new(lua: *mut lua_State) -> Frame<'f> {
        // SAFETY: the state is alive.
        let arguments = unsafe { sys::lua_gettop(lua) } as usize;
        Frame { lua, arguments, brand: PhantomData }
    }

    /// The number of values that were on the stack when the frame began.
    #[inline]
    pub fn argument_count(self) -> usize {
        self.arguments
    }

    /// One of these values, counted from 1.
    #[inline]
    pub fn argument(self, number: usize) -> Option<Value<'f>> {
        // SAFETY: a frame never pops, so the slot is on the stack.
        let read = || unsafe { Value::from_raw(*sys::quorate_slots(self.lua).add(number - 1)) };
        (1..=self.arguments).contains(&number).then(read)
    }

    /// Pushes a value. The values that a native function pushes are its results.
    #[inline]
    pub fn push(self, value: impl Into<Value<'f>>) -> Result<(), Aborted> {
        // SAFETY: see the module's invariant.
        succeeded(unsafe { sys::quorate_push(self.lua, &value.into().to_raw()) })
    }

    /// Pushes a value, and returns the failure that raises it as a Lua error.
    #[must_use]
    pub fn raise(self, error: impl Into<Value<'f>>) -> Raise {
        self.push(error).map_or_else(Raise::from, |()| Raise::Pushed)
    }

    /// Creates a string.
    #[inline]
    pub fn string(self, bytes: impl AsRef<[u8]>) -> Result<LuaString<'f>, Aborted> {
        let bytes = bytes.as_ref();
        // SAFETY: see the module's invariant.
        let pointer = unsafe { sys::quorate_string(self.lua, bytes.as_ptr(), bytes.len()) };
        Ok(LuaString(allocated(pointer)?, PhantomData))
    }

    /// The number that a value is, or that a string converts to.
    #[inline]
    pub fn to_number(self, value: Value<'f>) -> Option<f64> {
        if let Value::Number(number) = value {
            return Some(number);
        }
        let mut number = 0.0;
        // SAFETY: see the module's invariant.
        (unsafe { sys::quorate_tonumber(self.lua, &value.to_raw(), &mut number) } != 0)
            .then(|| canonical(number))
    }

    /// Creates a table with capacity for array elements and for other fields.
    #[inline]
    pub fn table(self, elements: usize, fields: usize) -> Result<Table<'f>, Aborted> {
        let [elements, fields] = [elements, fields].map(|count| count.min(1 << 26) as c_int);
        // SAFETY: see the module's invariant.
        Ok(Table(allocated(unsafe { sys::quorate_table(self.lua, elements, fields) })?, PhantomData))
    }

    /// `rawget`
    #[inline]
    pub fn get(self, table: Table<'f>, key: impl Into<Value<'f>>) -> Value<'f> {
        // SAFETY: a missing key gives a pointer to nil.
        unsafe { Value::from_raw(*sys::quorate_get(self.lua, table.0, &key.into().to_raw())) }
    }

    /// `rawset`, also on a frozen table.
    ///
    /// # Panics
    /// The key is nil or NaN.
    #[inline]
    pub fn set(
        self,
        table: Table<'f>,
        key: impl Into<Value<'f>>,
        value: impl Into<Value<'f>>,
    ) -> Result<(), Aborted> {
        let key = key.into();
        assert!(key.is_valid_key(), "a table key is neither nil nor NaN");
        // SAFETY: see the module's invariant.
        succeeded(unsafe { sys::quorate_set(self.lua, table.0, &key.to_raw(), &value.into().to_raw()) })
    }

    /// [`Frame::get`] with a string key.
    pub fn field(self, table: Table<'f>, name: &str) -> Result<Value<'f>, Aborted> {
        Ok(self.get(table, self.string(name)?))
    }

    /// [`Frame::set`] with a string key.
    pub fn set_field(self, table: Table<'f>, name: &str, value: impl Into<Value<'f>>) -> Result<(), Aborted> {
        self.set(table, self.string(name)?, value)
    }

    /// The keys and values of a table, in the order of `next`.
    #[inline]
    pub fn entries(self, table: Table<'f>) -> impl Iterator<Item = (Value<'f>, Value<'f>)> {
        let mut position = 0;
        let next = move || {
            let (mut key, mut value) = (Value::Nil.to_raw(), Value::Nil.to_raw());
            // SAFETY: the position is checked against the table's current size.
            unsafe {
                position = sys::quorate_entry(self.lua, table.0, position, &mut key, &mut value);
                (position != 0).then(|| (Value::from_raw(key), Value::from_raw(value)))
            }
        };
        iter::from_fn(next).fuse()
    }

    /// Creates a function that calls [`Natives::call`](crate::Natives::call) with these numbers.
    pub fn native(self, id: u32, instance: u32) -> Result<Value<'f>, Aborted> {
        // SAFETY: see the module's invariant.
        function(unsafe { sys::quorate_native(self.lua, id, instance) })
    }

    /// Creates a new function for the code of a compiled chunk, so that a run cannot change the cached one.
    pub fn instantiate(self, chunk: Value<'f>, globals: Table<'f>) -> Result<Value<'f>, Aborted> {
        // SAFETY: C checks the type of the chunk.
        function(unsafe { sys::quorate_instantiate(self.lua, &chunk.to_raw(), globals.0) })
    }

    /// The globals of the current thread, which `loadstring` and `getfenv(0)` use.
    pub fn globals(self) -> Table<'f> {
        // SAFETY: see the module's invariant.
        Table(unsafe { sys::quorate_globals(self.lua) }, PhantomData)
    }

    /// Replaces [`Frame::globals`].
    pub fn set_globals(self, globals: Table<'f>) {
        // SAFETY: see the module's invariant.
        unsafe { sys::quorate_setglobals(self.lua, globals.0) }
    }

    /// A table that Lua code cannot reach. Its contents count as the heap of a run, so they must not depend on earlier runs.
    pub fn registry(self) -> Table<'f> {
        // SAFETY: see the module's invariant.
        Table(unsafe { sys::quorate_registry(self.lua) }, PhantomData)
    }

    /// A table for compiled chunks. Its contents do not count as the heap of a run.
    pub fn cache(self) -> Table<'f> {
        // SAFETY: see the module's invariant.
        Table(unsafe { sys::quorate_cache(self.lua) }, PhantomData)
    }

    /// The metatable of all strings.
    pub fn string_metatable(self) -> Table<'f> {
        // SAFETY: the string library has set it, and nothing removes it.
        Table(unsafe { sys::quorate_stringmetatable(self.lua) }, PhantomData)
    }

    /// Takes steps from the budget.
    #[inline]
    pub fn charge(self, steps: usize) -> Result<(), Aborted> {
        // SAFETY: see the module's invariant.
        succeeded(unsafe { sys::quorate_charge(self.lua, clamped(steps)) })
    }

    /// Takes steps that runtime V1 does not charge for from the reserve, and those that it lacks from the budget.
    #[inline]
    pub fn surcharge(self, steps: usize) -> Result<(), Aborted> {
        // SAFETY: see the module's invariant.
        succeeded(unsafe { sys::quorate_surcharge(self.lua, clamped(steps)) })
    }

    /// Moves up to this many steps from the reserve to the budget.
    pub fn extend_budget(self, steps: u64) {
        // SAFETY: see the module's invariant.
        unsafe { sys::quorate_extend(self.lua, clamped(steps)) }
    }

    /// The steps that the run has taken from its budget.
    pub fn steps(self) -> u64 {
        // SAFETY: see the module's invariant.
        u64::try_from(unsafe { sys::quorate_steps(self.lua) }).unwrap_or(0)
    }

    /// The size of the run's heap, including garbage. It does not depend on earlier runs.
    #[inline]
    pub fn heap_bytes(self) -> usize {
        // SAFETY: see the module's invariant.
        usize::try_from(unsafe { sys::quorate_heapbytes(self.lua) }).unwrap_or(0)
    }

    /// Changes the limit of [`Frame::heap_bytes`].
    #[inline]
    pub fn limit_heap(self, bytes_max: usize) {
        // SAFETY: see the module's invariant.
        unsafe { sys::quorate_setlimit(self.lua, clamped(bytes_max)) }
    }

    /// In a native function: whether the rest of the run only builds its result, without a branch or a call.
    pub fn only_returns(self) -> bool {
        // SAFETY: see the module's invariant.
        unsafe { sys::quorate_onlyreturns(self.lua) != 0 }
    }

    /// The chunk name and the current line of the innermost function whose chunk name starts with `prefix`.
    pub fn location(self, prefix: &CStr) -> Option<(&'f [u8], u32)> {
        let mut source = ptr::null();
        // SAFETY: with a line, `source` points to a terminated Lua string, which is alive for `'f`.
        unsafe {
            let line = sys::quorate_location(self.lua, prefix.as_ptr(), &mut source);
            (line > 0).then(|| (CStr::from_ptr(source).to_bytes(), line as u32))
        }
    }
}

#[inline]
fn succeeded(status: c_int) -> Result<(), Aborted> {
    if status == 0 { Err(Aborted) } else { Ok(()) }
}

#[inline]
fn allocated(pointer: Pointer) -> Result<Pointer, Aborted> {
    if pointer.is_null() { Err(Aborted) } else { Ok(pointer) }
}

fn function<'f>(pointer: Pointer) -> Result<Value<'f>, Aborted> {
    Ok(Value::Object(Object(allocated(pointer)?, LUA_TFUNCTION, PhantomData)))
}
