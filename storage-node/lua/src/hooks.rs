//! Checks the budget where Luau does not call its interrupt: at operators, and in built-in functions.
//!
//! One operator on a long string takes many milliseconds, and a script can have thousands in a row. `mlua` has no
//! safe interface for these hooks.

#![expect(unsafe_code, reason = "Luau has its single-step mode only in C")]

use std::ffi::{CString, c_int};
use std::sync::Arc;

use mlua::{Function, Lua, Result, Table, Value, ffi};

use crate::budget::Budget;

/// These and the functions of `LIBRARIES` have neither upvalues nor continuations.
const BASE_FUNCTIONS: &str =
    "assert error getmetatable next rawequal rawget rawset select setmetatable tonumber tostring type unpack";
const LIBRARIES: [&str; 3] = ["math", "string", "table"];
/// A built-in function may read each of its arguments, and all can be the same long string. A call with more bytes
/// aborts the script.
const MAX_ARGUMENT_BYTES: usize = 80 << 20;
/// What an argument counts in addition to its length. This permits more than the 8,000 arguments of Lua 5.1.
const ARGUMENT_OVERHEAD_BYTES: usize = 8 << 10;

/// Installs the hooks. No script may have a reference to a built-in function yet.
pub(crate) fn install(lua: &Lua, budget: &Arc<Budget>) -> Result<()> {
    lua.set_app_data(Arc::clone(budget));
    // SAFETY: The state owns a reference to the budget, and `mlua` uses neither the data of a thread nor this hook.
    // Coroutines inherit the mode.
    unsafe {
        lua.exec_raw::<()>((), |state| {
            let main = ffi::lua_mainthread(state);
            ffi::lua_setthreaddata(main, Arc::as_ptr(budget).cast_mut().cast());
            (*ffi::lua_callbacks(main)).debugstep = Some(before_instruction);
            ffi::lua_singlestep(main, 1);
        })?;
    }
    let globals = lua.globals();
    BASE_FUNCTIONS.split(' ').try_for_each(|name| wrap(lua, &globals, name))?;
    let pairs: Function = globals.raw_get("pairs")?;
    let next: Function = globals.raw_get("next")?;
    // SAFETY: These are the only values on the stack. The upvalue of `pairs` is the function that it returns.
    unsafe { lua.exec_raw::<()>((pairs, next), |state| _ = ffi::lua_setupvalue(state, -2, 1))? };
    for library in LIBRARIES {
        let library: Table = globals.raw_get(library)?;
        for (name, value) in library.pairs().collect::<Result<Vec<(String, Value)>>>()? {
            if value.is_function() {
                wrap(lua, &library, &name)?;
            }
        }
    }
    Ok(())
}

/// Replaces a built-in function. Unlike a wrapper in Lua, this keeps the name and the line in its errors.
fn wrap(lua: &Lua, library: &Table, name: &str) -> Result<()> {
    let built_in: Function = library.raw_get(name)?;
    let c_name = CString::new(name).map_err(mlua::Error::external)?;
    // SAFETY: The function is the only value on the stack, and becomes the upvalue. Luau copies the name.
    let wrapper: Function = unsafe {
        lua.exec_raw(built_in, |state| ffi::lua_pushcclosured(state, call_built_in, c_name.as_ptr(), 1))?
    };
    library.raw_set(name, wrapper)
}

/// It must not collect garbage and then return: Luau hides a part of the frame from the collector during this hook.
unsafe extern "C-unwind" fn before_instruction(state: *mut ffi::lua_State, _: *mut ffi::lua_Debug) {
    // SAFETY: Luau calls this with a running thread, and with free slots on its stack.
    unsafe { check(state) }
}

/// One instruction can call many functions without an interrupt: each `..` of a chain may have a metamethod.
unsafe extern "C-unwind" fn call_built_in(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: As above. The function can run in this frame, because it has neither upvalues nor a continuation.
    unsafe {
        let mut bytes = 0;
        for index in 1..=ffi::lua_gettop(state) {
            let is_string = ffi::lua_type(state, index) == ffi::LUA_TSTRING;
            bytes += ARGUMENT_OVERHEAD_BYTES + if is_string { ffi::lua_objlen(state, index) } else { 0 };
        }
        if bytes > MAX_ARGUMENT_BYTES {
            drop(budget(state).out_of_time());
        }
        check(state);
        ffi::lua_tocfunction(state, ffi::lua_upvalueindex(1)).map_or(0, |built_in| built_in(state))
    }
}

/// Raises an error if the run is aborted. The budget has the reason, so the error has no value.
///
/// # Safety
///
/// The thread must be running in a state with the hooks, and have a free slot on its stack.
unsafe fn check(state: *mut ffi::lua_State) {
    // SAFETY: The error unwinds no value with a destructor.
    unsafe {
        if !budget(state).allows_operation(ffi::lua_totalbytes(state, -1)) {
            ffi::lua_pushnil(state);
            ffi::lua_error(state);
        }
    }
}

/// # Safety
///
/// The thread must belong to a state with the hooks, which must outlive the reference.
unsafe fn budget<'a>(state: *mut ffi::lua_State) -> &'a Budget {
    // SAFETY: `install` has stored this pointer.
    unsafe { &*ffi::lua_getthreaddata(ffi::lua_mainthread(state)).cast() }
}
