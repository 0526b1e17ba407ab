//! Declarations of the C functions in `c/run.c` and `c/frame.c`, and of the two of Lua's own that are needed.

use std::ffi::{c_char, c_int, c_uint, c_void};
use std::mem::offset_of;

pub(crate) use mlua_sys::{lua_State, lua_close, lua_gettop, lua_settop};

/// A table, string, function, thread or userdata on Lua's heap.
pub(crate) type Pointer = *mut c_void;

/// The largest limit; `UNLIMITED` in `c/run.h`.
pub(crate) const UNLIMITED: isize = isize::MAX / 4;

/// Lua's `TValue`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(crate) struct RawValue {
    pub(crate) payload: Payload,
    pub(crate) tag: c_int,
}

/// Lua's `Value`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(crate) union Payload {
    pub(crate) pointer: Pointer,
    pub(crate) number: f64,
    pub(crate) boolean: c_int,
}

// `c/frame.c` asserts the same of `TValue`.
const _: () = {
    assert!(size_of::<Payload>() == 8);
    assert!(offset_of!(RawValue, payload) == 0);
    assert!(offset_of!(RawValue, tag) == 8);
    assert!(align_of::<RawValue>() == align_of::<f64>());
    assert!(size_of::<RawValue>() == 8 + align_of::<f64>());
};

pub(crate) type Allocate = unsafe extern "C" fn(*mut c_void, *mut c_void, usize, usize) -> *mut c_void;
pub(crate) type Dispatch = unsafe extern "C" fn(*mut c_void, *mut lua_State, c_uint, c_uint) -> c_int;

unsafe extern "C" {
    pub(crate) fn quorate_open(
        allocate: Allocate,
        power: extern "C" fn(f64, f64) -> f64,
        key_order: c_int,
    ) -> *mut lua_State;
    pub(crate) fn quorate_seal(lua: *mut lua_State);
    pub(crate) fn quorate_begin(lua: *mut lua_State, steps: isize, reserve: isize, bytes_max: isize);
    pub(crate) fn quorate_end(lua: *mut lua_State);
    pub(crate) fn quorate_tidy(lua: *mut lua_State);
    pub(crate) fn quorate_allocated(lua: *mut lua_State) -> usize;
    pub(crate) fn quorate_compile(
        lua: *mut lua_State,
        code: *const u8,
        len: usize,
        name: *const c_char,
    ) -> c_int;
    pub(crate) fn quorate_call(lua: *mut lua_State, dispatch: Dispatch, context: *mut c_void) -> c_int;
    pub(crate) fn quorate_aborted(lua: *mut lua_State) -> c_int;

    pub(crate) fn quorate_native(lua: *mut lua_State, id: c_uint, instance: c_uint) -> Pointer;
    pub(crate) fn quorate_instantiate(lua: *mut lua_State, chunk: &RawValue, globals: Pointer) -> Pointer;
    pub(crate) fn quorate_string(lua: *mut lua_State, bytes: *const u8, len: usize) -> Pointer;
    pub(crate) fn quorate_bytes(string: Pointer, len: &mut usize) -> *const u8;
    pub(crate) fn quorate_tonumber(lua: *mut lua_State, value: &RawValue, number: &mut f64) -> c_int;

    pub(crate) fn quorate_table(lua: *mut lua_State, elements: c_int, fields: c_int) -> Pointer;
    pub(crate) fn quorate_get(lua: *mut lua_State, table: Pointer, key: &RawValue) -> *const RawValue;
    pub(crate) fn quorate_set(lua: *mut lua_State, table: Pointer, key: &RawValue, value: &RawValue)
    -> c_int;
    pub(crate) fn quorate_entry(
        lua: *mut lua_State,
        table: Pointer,
        position: usize,
        key: &mut RawValue,
        value: &mut RawValue,
    ) -> usize;
    pub(crate) fn quorate_metatable(table: Pointer) -> Pointer;
    pub(crate) fn quorate_setmetatable(table: Pointer, metatable: Pointer);
    pub(crate) fn quorate_freeze(table: Pointer);
    pub(crate) fn quorate_tag(table: Pointer);
    pub(crate) fn quorate_istagged(table: Pointer) -> c_int;

    pub(crate) fn quorate_globals(lua: *mut lua_State) -> Pointer;
    pub(crate) fn quorate_setglobals(lua: *mut lua_State, table: Pointer);
    pub(crate) fn quorate_registry(lua: *mut lua_State) -> Pointer;
    pub(crate) fn quorate_stringmetatable(lua: *mut lua_State) -> Pointer;
    pub(crate) fn quorate_cache(lua: *mut lua_State) -> Pointer;

    pub(crate) fn quorate_slots(lua: *mut lua_State) -> *const RawValue;
    pub(crate) fn quorate_push(lua: *mut lua_State, value: &RawValue) -> c_int;
    pub(crate) fn quorate_charge(lua: *mut lua_State, steps: isize) -> c_int;
    pub(crate) fn quorate_surcharge(lua: *mut lua_State, steps: isize) -> c_int;
    pub(crate) fn quorate_extend(lua: *mut lua_State, steps: isize);
    pub(crate) fn quorate_steps(lua: *mut lua_State) -> isize;
    pub(crate) fn quorate_heapbytes(lua: *mut lua_State) -> isize;
    pub(crate) fn quorate_setlimit(lua: *mut lua_State, bytes_max: isize);
    pub(crate) fn quorate_onlyreturns(lua: *mut lua_State) -> c_int;
    pub(crate) fn quorate_location(
        lua: *mut lua_State,
        prefix: *const c_char,
        source: &mut *const c_char,
    ) -> c_int;
}

/// Converts a count to C's type, capped at `UNLIMITED`.
#[inline]
pub(crate) fn clamped(count: impl TryInto<isize>) -> isize {
    count.try_into().map_or(UNLIMITED, |count| count.min(UNLIMITED))
}
