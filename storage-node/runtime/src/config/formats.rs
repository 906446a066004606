//! The formats of settings. A value has the same text in flags, variables, files and cluster settings.

use std::marker::PhantomData;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

pub(crate) use backup_store::{Retention, Schedule, StoreUrl};
use clap::{Arg, ArgAction, ValueEnum};
pub(crate) use redis_commands::events::EventFlags;
pub(crate) use state_machine::access::SecurityMode;
use units::{ByteSize, TimeSpan};

pub(crate) use super::{Address, AllowedHosts, CorsOrigins, OtlpEndpoint, Ratio};

/// Converts between the text of a setting and the value that the node uses.
pub trait Format {
    type Value;

    /// The placeholder in `--help`, such as `SIZE`.
    fn name() -> String;
    fn parse(text: &str) -> Result<Self::Value, String>;
    /// The text that parses to this value.
    fn show(value: &Self::Value) -> String;

    /// Adjusts a flag that does not take exactly one value.
    fn adjust(flag: Arg) -> Arg {
        flag
    }
}

/// A value, or `off`.
pub struct OrOff<F>(PhantomData<F>);

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable on a terminal, otherwise JSON.
    Auto,
    /// Human-readable.
    Human,
    /// One JSON object per line.
    Json,
}

/// The compression of SST files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Compression {
    /// No compression.
    None,
    /// Fast compression.
    Lz4,
    /// Strong compression of the last level, which holds most of the data. Other levels use LZ4.
    Zstd,
}

/// Who balances the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RebalanceMode {
    /// The cluster splits, merges and moves partitions.
    Auto,
    /// The cluster splits and merges partitions. A user or the operator starts the moves.
    Manual,
    /// The cluster changes nothing for its balance.
    Off,
}

/// Implements a format. With `struct`, it also declares its type.
macro_rules! format_of {
    (struct $format:ident: $($rest:tt)*) => {
        pub struct $format;
        format_of!($format: $($rest)*);
    };
    ($format:ident, $name:expr) => {
        format_of!($format: $format, $name, str::parse::<$format>, ToString::to_string);
    };
    ($format:ident: $value:ty, $name:expr, $parse:expr, $show:expr $(, $adjust:expr)?) => {
        impl Format for $format {
            type Value = $value;

            fn name() -> String {
                $name.to_owned()
            }

            fn parse(text: &str) -> Result<$value, String> {
                let parse: fn(&str) -> Result<$value, _> = $parse;
                parse(text).map_err(message)
            }

            fn show(value: &$value) -> String {
                let show: fn(&$value) -> String = $show;
                show(value)
            }

            $(fn adjust(flag: Arg) -> Arg {
                $adjust(flag)
            })?
        }
    };
}

fn message(error: impl ToString) -> String {
    error.to_string()
}

format_of!(u8, "N");
format_of!(u16, "N");
format_of!(Address, "HOST:PORT");
format_of!(OtlpEndpoint, "http://HOST:PORT");
format_of!(Ratio, "RATIO");
format_of!(EventFlags, "FLAGS");
format_of!(Retention, "RULES");
format_of!(Schedule, "CRON");
format_of!(SecurityMode, "MODE");
format_of!(StoreUrl, "URL");
format_of!(usize: usize, "N", |text| text.parse().map(|count: u32| count as usize), ToString::to_string);
format_of!(struct Name: String, "NAME", str::parse, String::clone);
format_of!(struct Filter: String, "FILTER", str::parse, String::clone);
format_of!(struct Percent: u8, "PERCENT", str::parse, ToString::to_string);
format_of!(struct Folder: PathBuf, "DIR", path, |path| path.display().to_string());
format_of!(struct File: PathBuf, "FILE", path, |path| path.display().to_string());
format_of!(struct ListenAddress: SocketAddr, "IP:PORT", listen_address, ToString::to_string);
format_of!(struct Switch: bool, "on|off", switch, |on| if *on { "on" } else { "off" }.to_owned());
format_of!(struct Flag: bool, "BOOL", switch, ToString::to_string, with_optional_value);
format_of!(struct Time: Duration, "TIME",
    |text| text.parse().map(TimeSpan::duration), |time| TimeSpan::from(*time).to_string());
format_of!(struct Size: usize, "SIZE",
    |text| text.parse().map(ByteSize::as_usize), |bytes| ByteSize(*bytes as u64).to_string());
format_of!(struct Rate: u64, "SIZE",
    |text| text.parse().map(|ByteSize(bytes)| bytes), |bytes| ByteSize(*bytes).to_string());
format_of!(struct Addresses: Vec<Address>, "HOST:PORT,…",
    |text| list(text).iter().map(|address| address.parse()).collect(),
    |addresses| addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(","), repeatable);
format_of!(AllowedHosts: AllowedHosts, "HOST,…",
    |text| AllowedHosts::parse(&list(text)), |hosts| hosts.names().join(","), repeatable);
format_of!(CorsOrigins: CorsOrigins, "ORIGIN,…",
    |text| CorsOrigins::parse(&list(text)), |origins| origins.names().join(","), repeatable);
format_of!(Compression: Compression, choices::<Compression>(), choice, name_of);
format_of!(RebalanceMode: RebalanceMode, choices::<RebalanceMode>(), choice, name_of);
format_of!(LogFormat: LogFormat, choices::<LogFormat>(), choice, name_of);

impl<F: Format> Format for OrOff<F> {
    type Value = Option<F::Value>;

    fn name() -> String {
        format!("{}|off", F::name())
    }

    fn parse(text: &str) -> Result<Self::Value, String> {
        let is_on = !text.eq_ignore_ascii_case("off");
        is_on.then(|| F::parse(text)).transpose().map_err(|why| format!("{why}, or `off`"))
    }

    fn show(value: &Self::Value) -> String {
        value.as_ref().map_or_else(|| "off".to_owned(), F::show)
    }
}

/// An unset variable in a script must not switch encryption off.
fn path(text: &str) -> Result<PathBuf, &'static str> {
    if text.is_empty() { Err("the path is empty") } else { Ok(text.into()) }
}

fn listen_address(text: &str) -> Result<SocketAddr, String> {
    let advice = "write IP:PORT, such as 127.0.0.1:7400, or [::]:7400 for all addresses";
    text.parse().map_err(|_| format!("{text:?} is not a listen address: {advice}"))
}

fn switch(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "on" | "true" => Ok(true),
        "off" | "false" => Ok(false),
        _ => Err(format!("{text:?} is neither `on` nor `off`")),
    }
}

fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

fn choice<T: ValueEnum>(text: &str) -> Result<T, String> {
    T::from_str(text, false).map_err(|_| format!("{text:?} is not one of {}", choices::<T>()))
}

fn choices<T: ValueEnum>() -> String {
    T::value_variants().iter().map(name_of).collect::<Vec<_>>().join("|")
}

fn name_of(value: &impl ValueEnum) -> String {
    value.to_possible_value().map_or_default(|value| value.get_name().to_owned())
}

fn repeatable(flag: Arg) -> Arg {
    flag.action(ArgAction::Append)
}

fn with_optional_value(flag: Arg) -> Arg {
    flag.num_args(0..=1).require_equals(true).default_missing_value("true")
}
