//! A Lua state of runtime V2: compiling chunks, running them within limits, and calling back into Rust.
//!
//! Invariants: Lua code runs only inside [`State::call`]. Lua's errors never unwind through a Rust frame, and a Rust panic
//! never unwinds through a C frame.

use std::alloc::{self, Layout};
use std::any::Any;
use std::ffi::{CStr, c_int, c_uint, c_void};
use std::panic::{self, AssertUnwindSafe};
use std::ptr;

use crate::frame::{Aborted, Frame};
use crate::sys::{self, clamped, lua_State};

/// Results of [`dispatch`] other than a number of values; mirrored in `c/frame.c`.
const RAISE_VALUE: c_int = -1;
const RAISE_MESSAGE: c_int = -2;
const RAISE_ABORT: c_int = -3;

/// The most values that may be on the stack outside a call. C resizes the stack to 256 slots between runs.
const IDLE_SLOTS_MAX: c_int = 16;

/// The functions that Lua code can call in Rust.
pub trait Natives {
    /// Runs the function that [`Frame::native`] has created with these numbers.
    fn call(&mut self, frame: Frame<'_>, id: u32, instance: u32) -> Result<(), Raise>;
}

/// The failure of a native function.
#[derive(Debug, PartialEq, Eq)]
pub enum Raise {
    /// A Lua error with the value that was pushed last. Only [`Frame::raise`] creates it.
    #[non_exhaustive]
    Pushed,
    /// A Lua error with this message, after the caller's source and line.
    Message(Vec<u8>),
    /// The end of the run. No `pcall` catches it.
    Abort,
}

impl From<Aborted> for Raise {
    fn from(_: Aborted) -> Raise {
        Raise::Abort
    }
}

/// The reason for an abort.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// The budget of steps.
    Steps,
    /// The size of the heap.
    Memory,
    /// The recursion of the pattern matcher.
    Depth,
    /// A native function returned [`Raise::Abort`] for a reason of its own.
    Native,
}

/// The order in which `next`, `pairs` and `table.foreach` visit a table's keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyOrder {
    /// The order of the table's slots.
    Hashed,
    /// Numbers, strings by their bytes, booleans, then objects.
    Sorted,
    /// The same, including the items that are appended to the table's list during the traversal.
    SortedWithAppended,
}

/// A Lua state with the base, table, string and math libraries. After an abort it runs no code until [`State::end`].
#[derive(Debug)]
pub struct State {
    lua: *mut lua_State,
}

// SAFETY: the value owns all of the state, and neither Lua nor our C code has mutable static or thread-local data.
unsafe impl Send for State {}

impl State {
    /// A new state. `power` computes the operator `^`.
    pub fn new(power: extern "C" fn(f64, f64) -> f64, order: KeyOrder) -> State {
        // SAFETY: `allocate` has the contract of `lua_Alloc`, and never fails.
        State { lua: unsafe { sys::quorate_open(allocate, power, order as c_int) } }
    }

    /// Gives access to the stack and the heap. The values on the stack are the frame's arguments.
    pub fn with<R>(&mut self, visit: impl for<'f> FnOnce(Frame<'f>) -> R) -> R {
        // SAFETY: the state is borrowed exclusively, so nothing collects garbage; `'f` is fresh and cannot escape.
        visit(unsafe { Frame::new(self.lua) })
    }

    /// Ends the setup: the objects that are reachable now do not count as the heap of a run.
    pub fn seal(&mut self) {
        // SAFETY: no frame exists.
        unsafe { sys::quorate_seal(self.lua) }
    }

    /// Compiles source code outside a run. Pushes the chunk and returns true, or pushes the error message.
    pub fn compile(&mut self, code: &[u8], name: &CStr) -> bool {
        self.assert_idle();
        // SAFETY: the compiler runs protected, and the stack has free slots.
        unsafe { sys::quorate_compile(self.lua, code.as_ptr(), code.len(), name.as_ptr()) != 0 }
    }

    /// Starts a run. From here on, counts and object identities do not depend on earlier runs. The reserve pays for
    /// [surcharges](Frame::surcharge) before the budget does.
    pub fn begin(&mut self, steps_max: u64, reserve_steps: u64, bytes_max: usize) {
        self.assert_idle();
        // SAFETY: the stack is small.
        unsafe {
            sys::quorate_begin(self.lua, clamped(steps_max), clamped(reserve_steps), clamped(bytes_max))
        }
    }

    /// Calls a function. The stack holds an error handler, the function and its arguments. Afterwards it holds the handler
    /// and one value: the result if this returns true, otherwise the error.
    ///
    /// # Panics
    /// A native function has panicked, or the stack has no handler and function.
    pub fn call<N: Natives>(&mut self, natives: &mut N) -> bool {
        assert!(self.height() >= 2, "the stack holds a handler and a function");
        assert!(self.exceeded().is_none(), "an aborted state runs no code");
        let mut context = Context { natives, panic: None };
        // SAFETY: the call is protected, and C uses the context only until it returns.
        let status = unsafe { sys::quorate_call(self.lua, dispatch::<N>, (&raw mut context).cast()) };
        if let Some(payload) = context.panic {
            panic::resume_unwind(payload);
        }
        status != 0
    }

    /// Pops values until at most `height` are left.
    pub fn truncate(&mut self, height: u8) {
        // SAFETY: no frame exists, and the stack only shrinks.
        unsafe { sys::lua_settop(self.lua, self.height().min(height.into())) }
    }

    /// The limit that has aborted the run.
    pub fn exceeded(&self) -> Option<Limit> {
        // SAFETY: the state is alive. The numbers are those of `c/run.h`.
        match unsafe { sys::quorate_aborted(self.lua) } {
            0 => None,
            1 => Some(Limit::Steps),
            2 => Some(Limit::Memory),
            3 => Some(Limit::Depth),
            _ => Some(Limit::Native),
        }
    }

    /// Ends a run: empties the stack, removes the limits, and frees garbage if there is much of it. Before that
    /// collection, `clear` drops the caller's references to the run's objects.
    pub fn end<R>(&mut self, clear: impl for<'f> FnOnce(Frame<'f>) -> R) -> R {
        // SAFETY: no frame exists.
        unsafe { sys::quorate_end(self.lua) };
        let result = self.with(clear);
        self.assert_idle();
        // SAFETY: no frame exists, and the stack is small.
        unsafe { sys::quorate_tidy(self.lua) };
        result
    }

    /// The true size of the heap. It differs between nodes, so it must not decide a result.
    pub fn allocated_bytes(&self) -> usize {
        // SAFETY: the state is alive.
        unsafe { sys::quorate_allocated(self.lua) }
    }

    fn height(&self) -> c_int {
        // SAFETY: the state is alive.
        unsafe { sys::lua_gettop(self.lua) }
    }

    fn assert_idle(&self) {
        assert!(self.height() <= IDLE_SLOTS_MAX, "the stack is almost empty between calls");
    }
}

impl Drop for State {
    fn drop(&mut self) {
        // SAFETY: no frame exists, and closing calls no finalizer.
        unsafe { sys::lua_close(self.lua) }
    }
}

struct Context<'a, N> {
    natives: &'a mut N,
    panic: Option<Box<dyn Any + Send>>,
}

/// # Safety
/// `context` is that of the running [`State::call`], and `lua` is a thread of its state inside a C function.
unsafe extern "C" fn dispatch<N: Natives>(
    context: *mut c_void,
    lua: *mut lua_State,
    id: c_uint,
    instance: c_uint,
) -> c_int {
    // SAFETY: a native function cannot run Lua code, so no other reference to the context is in use, and no garbage is
    // collected before this function returns.
    let (context, frame) = unsafe { (&mut *context.cast::<Context<'_, N>>(), Frame::new(lua)) };
    // SAFETY: the state is alive.
    let pushed = || unsafe { sys::lua_gettop(lua) } - frame.argument_count() as c_int;
    let call = || {
        let result = context.natives.call(frame, id, instance);
        // `Raise` has no lifetime, so a native function could keep one from an earlier call.
        assert!(!matches!(result, Err(Raise::Pushed)) || pushed() > 0, "the error was pushed by this call");
        result
    };
    match panic::catch_unwind(AssertUnwindSafe(call)) {
        Ok(Ok(())) => pushed(),
        Ok(Err(Raise::Pushed)) => RAISE_VALUE,
        Ok(Err(Raise::Message(message))) => match frame.string(message).and_then(|text| frame.push(text)) {
            Ok(()) => RAISE_MESSAGE,
            Err(Aborted) => RAISE_ABORT,
        },
        Ok(Err(Raise::Abort)) => RAISE_ABORT,
        Err(payload) => {
            context.panic = Some(payload);
            RAISE_ABORT
        }
    }
}

/// Lua's allocator. It ends the process instead of failing, because a failure on one node would change a script's result.
///
/// # Safety
/// `block` is null, or was returned by this function for `old_bytes`.
unsafe extern "C" fn allocate(
    _: *mut c_void,
    block: *mut c_void,
    old_bytes: usize,
    new_bytes: usize,
) -> *mut c_void {
    let layout = |bytes| Layout::from_size_align(bytes, align_of::<f64>()).expect("the heap is limited");
    // SAFETY: the layouts are those of the allocation, and no size of zero is allocated.
    let new = unsafe {
        match (block.is_null(), new_bytes) {
            (true, 0) => return ptr::null_mut(),
            (false, 0) => {
                alloc::dealloc(block.cast(), layout(old_bytes));
                return ptr::null_mut();
            }
            (true, _) => alloc::alloc(layout(new_bytes)),
            (false, _) => alloc::realloc(block.cast(), layout(old_bytes), layout(new_bytes).size()),
        }
    };
    if new.is_null() {
        alloc::handle_alloc_error(layout(new_bytes));
    }
    new.cast()
}
