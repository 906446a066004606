//! The signals that are forwarded to the command.

use std::fs::{self, File};
use std::io;

use futures::Stream;
use futures::stream::{poll_fn, select_all};
use rustix::process::{Signal, getpgrp};
use rustix::termios::tcgetpgrp;
use tokio::signal::unix::{self, SignalKind};

const FORWARDED: [Signal; 6] =
    [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM, Signal::USR1, Signal::USR2];

/// Starts listening. From now on none of these signals ends this process.
///
/// Ignored signals stay ignored, so that the command inherits this, as `nohup` expects.
pub fn listen() -> io::Result<impl Stream<Item = Signal> + Unpin> {
    let ignored = ignored_mask().unwrap_or(0);
    let mut streams = Vec::new();
    for signal in FORWARDED {
        if (ignored >> (signal.as_raw() - 1)) & 1 == 0 {
            let mut listener = unix::signal(SignalKind::from_raw(signal.as_raw()))?;
            streams.push(poll_fn(move |context| listener.poll_recv(context).map(|got| got.map(|()| signal))));
        }
    }
    Ok(select_all(streams))
}

/// Whether the signal is a request to exit.
pub fn ends_command(signal: Signal) -> bool {
    signal != Signal::USR1 && signal != Signal::USR2
}

/// A terminal sends Ctrl-C to all processes in the foreground, so the command has got it already. Many
/// programs skip their cleanup after a second one.
pub fn may_be_from_terminal(signal: Signal) -> bool {
    (signal == Signal::INT || signal == Signal::QUIT)
        && File::open("/dev/tty").is_ok_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()))
}

/// The lowest bit stands for signal 1.
fn ignored_mask() -> Option<u128> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
    u128::from_str_radix(mask.trim(), 16).ok()
}
