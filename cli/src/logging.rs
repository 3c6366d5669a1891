//! The log of a process: to stderr, as text or JSON, with a filter that can be replaced while it runs.
//!
//! Invariants: there is one log a process, whoever starts it first; a filter that cannot be read
//! changes nothing; a bare level is for vmemkv's own parts, libraries then log `warn` at most, and
//! the Raft library nothing; what is logged while a call is answered has the id of that call.

mod of_call;

use std::io::IsTerminal;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt, reload};

use crate::config::{LogConfig, LogFormat};
use crate::failure::{Failure, Result};

/// The log of this process: what replaces its filter, and the filter as it was given.
struct Log {
    handle: reload::Handle<EnvFilter, Registry>,
    filter: Mutex<String>,
}

/// The target under which keys are logged.
const KEYS: &str = "vmemkv_keys";

static LOG: OnceLock<Log> = OnceLock::new();

/// Raft's own library says the same ten times a second while a router is gone; ours says it once.
const QUIET: &str = "openraft=off";

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// Starts the log. A second start only replaces the filter.
pub fn start(config: &LogConfig) -> Result {
    let filter = parse(&config.level).map_err(|reason| {
        Failure::usage(reason).with_hint("a level is error, warn, info, debug or trace")
    })?;
    if LOG.get().is_some() {
        return replace(&config.level).map(|_| ()).map_err(Failure::usage);
    }
    let (filter, handle) = reload::Layer::new(filter);
    let writer = std::io::stderr;
    let lines = match config.format {
        LogFormat::Text => fmt::layer()
            .fmt_fields(of_call::Text::default())
            .with_writer(writer)
            .with_ansi(std::io::stderr().is_terminal())
            .boxed(),
        LogFormat::Json => fmt::layer()
            .json()
            .flatten_event(true)
            .map_event_format(of_call::Json)
            .with_writer(writer)
            .boxed(),
    };
    // A host that has set up a log of its own keeps it: then there is nothing to replace.
    if tracing_subscriber::registry().with(filter).with(lines).try_init().is_ok() {
        let _ = LOG.set(Log { handle, filter: Mutex::new(config.level.clone()) });
    }
    Ok(())
}

/// Replaces the filter and returns the one before; the error says what is wrong with it.
pub fn replace(filter: &str) -> std::result::Result<String, String> {
    let parsed = parse(filter)?;
    let log = LOG.get().ok_or("the log of this process is not ours to change")?;
    let mut current = log.filter.lock().unwrap_or_else(PoisonError::into_inner);
    log.handle.reload(parsed).map_err(|error| error.to_string())?;
    Ok(std::mem::replace(&mut current, filter.to_owned()))
}

/// What a server calls when it is asked for another filter.
pub fn setter() -> vmemkv_server::SetLogFilter {
    Arc::new(replace)
}

/// A filter whose first part is a level, or names a module.
fn parse(filter: &str) -> std::result::Result<EnvFilter, String> {
    let wrong = |part: &str| format!("{part:?} is not a log level or filter");
    if filter.trim().is_empty() {
        return Err(wrong(filter));
    }
    // A bare word that is no level would be taken for a module, and silence everything else.
    for part in filter.split(',').map(str::trim) {
        let known = LEVELS.contains(&part.to_ascii_lowercase().as_str());
        if !known && !part.contains('=') && !part.contains("::") && !part.contains('[') {
            return Err(wrong(part));
        }
    }
    // No level brings keys into the log; their own name does.
    let (keys, rest): (Vec<_>, Vec<_>) =
        filter.split(',').partition(|part| part.trim().starts_with(KEYS));
    let keys = keys.last().map_or_else(|| format!("{KEYS}=off"), |part| part.trim().to_owned());
    let rest = if rest.is_empty() { "info".to_owned() } else { rest.join(",") };
    let quiet = match rest.trim().to_ascii_lowercase().as_str() {
        level @ ("info" | "debug" | "trace") => format!("warn,{QUIET},vmemkv={level}"),
        level @ ("warn" | "error") => format!("{level},{QUIET}"),
        _ => rest,
    };
    format!("{quiet},{keys}")
        .parse::<EnvFilter>()
        .map_err(|error| format!("{}: {error}", wrong(filter)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_logged_for_who_names_them_only() {
        let logs_keys = |filter| {
            let log = Registry::default().with(parse(filter).unwrap());
            let is_on = || tracing::enabled!(target: KEYS, tracing::Level::DEBUG);
            tracing::subscriber::with_default(log, is_on)
        };
        let filters = ["info", "trace", "info,vmemkv=trace", "info,vmemkv_keys=debug"];
        assert_eq!(filters.map(logs_keys), [false, false, false, true]);
    }

    #[test]
    fn asking_for_keys_silences_nothing() {
        let [alone, beside] = ["vmemkv_keys=debug", "info,vmemkv_keys=debug"].map(parse);
        assert_eq!(alone.unwrap().to_string(), beside.unwrap().to_string());
    }

    #[test]
    fn filters_are_checked() {
        for filter in ["info", "WARN", "info,vmemkv_engine=debug", "vmemkv_server::service=trace"] {
            parse(filter).unwrap();
        }
        for filter in ["", "loud", "info,loudly", "vmemkv_engine=loud"] {
            assert!(parse(filter).is_err(), "{filter}");
        }
    }

    #[test]
    fn libraries_stay_quiet_under_a_bare_level() {
        let text = parse("debug").unwrap().to_string();
        assert!(text.contains("vmemkv=debug") && text.contains("warn"), "{text}");
        for level in ["info", "warn", "error"] {
            assert!(parse(level).unwrap().to_string().contains("openraft=off"), "{level}");
        }
        assert_eq!(parse("h2=debug").unwrap().to_string(), "vmemkv_keys=off,h2=debug");
    }
}
