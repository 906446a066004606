//! Tests of the client through its public API. They are one program, because each program compiles the
//! async functions of the client again.

mod calls;
mod locks;
mod many;
mod secure;
