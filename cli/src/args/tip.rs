//! Tips for a command line that was not understood, where the spelling does not lead to what was meant.
//!
//! Invariant: a tip changes only the words of an error: nothing is run under a guessed name.

use std::ffi::OsString;

use clap::CommandFactory as _;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::Cli;

/// Our commands, and what other stores and shells call them.
const OTHER_NAMES: [(&str, &[&str]); 7] = [
    ("put", &["set", "insert", "write"]),
    ("get", &["read", "cat"]),
    ("delete", &["del", "rm", "remove"]),
    ("scan", &["ls", "list", "keys", "range"]),
    ("import", &["load"]),
    ("export", &["dump"]),
    ("dev", &["start", "run"]),
];

/// `error`, which `arguments` caused, with a tip if there is one.
pub(super) fn with_tip(mut error: clap::Error, arguments: &[OsString]) -> clap::Error {
    let tip = match (error.kind(), command_in(arguments)) {
        (ErrorKind::InvalidSubcommand, None) => {
            word_of(&error, ContextKind::InvalidSubcommand).and_then(our_name)
        }
        (ErrorKind::UnknownArgument, Some(command)) => word_of(&error, ContextKind::InvalidArg)
            .filter(|_| !names_a_range(arguments))
            .and_then(|word| as_prefix(&command, word)),
        _ => None,
    };
    if let Some(tip) = tip {
        // By its spelling `set` is nearest to `get`.
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// The command that `arguments` name, whatever else is wrong with them.
fn command_in(arguments: &[OsString]) -> Option<clap::Command> {
    let matches = Cli::command().ignore_errors(true).try_get_matches_from(arguments).ok()?;
    Cli::command().find_subcommand(matches.subcommand_name()?).cloned()
}

fn names_a_range(arguments: &[OsString]) -> bool {
    let mut words = arguments.iter().filter_map(|word| word.to_str()?.split('=').next());
    words.any(|word| ["--prefix", "--start", "--end"].contains(&word))
}

fn word_of(error: &clap::Error, kind: ContextKind) -> Option<&str> {
    match error.get(kind)? {
        ContextValue::String(word) => Some(word),
        _ => None,
    }
}

fn our_name(word: &str) -> Option<String> {
    let word = word.to_ascii_lowercase();
    let (ours, _) = OTHER_NAMES.iter().find(|(_, others)| others.contains(&word.as_str()))?;
    Some(format!("here that is 'vmemkv {ours}'"))
}

/// A bare word after a command that takes a range, and nothing else without a flag, is meant as a prefix.
fn as_prefix(command: &clap::Command, word: &str) -> Option<String> {
    let takes_prefix = command.get_arguments().any(|flag| flag.get_long() == Some("prefix"));
    let is_prefix =
        takes_prefix && command.get_positionals().next().is_none() && !word.starts_with('-');
    is_prefix.then(|| format!("for the keys that begin with it, write '--prefix {word}'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_of(line: &str) -> String {
        let arguments: Vec<OsString> = line.split(' ').map(Into::into).collect();
        Cli::read(&arguments).expect_err(line).render().to_string()
    }

    #[test]
    fn the_names_of_other_stores_lead_to_ours() {
        for (ours, others) in OTHER_NAMES {
            assert!(Cli::command().find_subcommand(ours).is_some(), "{ours}");
            for other in others {
                let error = error_of(&format!("vmemkv --addr a:1 {other} k v"));
                assert!(error.contains(&format!("tip: here that is 'vmemkv {ours}'")), "{error}");
                assert!(!error.contains("similar"), "{error}");
            }
        }
        assert!(error_of("vmemkv SET k v").contains("'vmemkv put'"));
        assert!(error_of("vmemkv scna").contains("'scan'"));
        assert!(!error_of("vmemkv node rm 7").contains("delete"));
    }

    #[test]
    fn a_bare_word_in_place_of_a_range_leads_to_the_prefix() {
        for command in ["scan", "scan --limit 3", "count", "checksum", "watch"] {
            let error = error_of(&format!("vmemkv {command} user:"));
            assert!(error.contains("write '--prefix user:'"), "{error}");
        }
        for line in [
            "vmemkv delete a b",
            "vmemkv status a",
            "vmemkv scan --prefix a 10",
            "vmemkv scan --limt 3",
        ] {
            assert!(!error_of(line).contains("begin with it"), "{line}");
        }
    }
}
