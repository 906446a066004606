//! Captures the panics of simulated tasks, to report them with the trace instead of printing them.

use std::cell::RefCell;
use std::sync::Once;
use std::{panic, thread};

thread_local! {
    static CAPTURED: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Starts capturing the panics of this thread.
pub fn capture() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let kept = CAPTURED.with_borrow_mut(|kept| {
                let kept = kept.as_mut()?;
                kept.push(info.to_string());
                Some(())
            });
            // A panic during a panic aborts the process, so it must be printed now.
            if kept.is_none() || thread::panicking() {
                previous(info);
            }
        }));
    });
    CAPTURED.set(Some(Vec::new()));
}

/// Returns the first panic since the last call.
pub fn take() -> Option<String> {
    CAPTURED.with_borrow_mut(|kept| kept.as_mut().map(std::mem::take)).unwrap_or_default().into_iter().next()
}
