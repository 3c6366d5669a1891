//! Files of tokens: who is known, and what everybody may do.
//!
//! Invariants: a file holds no secret, only SHA-256 sums of tokens; it is taken whole or not at all; an error says
//! what is wrong and never shows a value, which may be a secret that was put there by mistake.

use std::collections::HashSet;
use std::num::NonZeroU32;
use std::path::Path;

use bytes::Bytes;
use figment::providers::{Format, Toml, Yaml};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use vmemkv_proto::convert::KeyRange;
use vmemkv_proto::limits::MAX_KEY_BYTES;

use crate::rights::{Grant, Role};

/// The most tokens of a file: each is compared with that of every call.
const MAX_TOKENS: usize = 1000;
/// The most grants of a token.
const MAX_GRANTS: usize = 1000;

/// The SHA-256 sum of a token.
pub(crate) type Sum = [u8; 32];

/// A token that is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Known {
    /// Whose it is.
    pub(crate) name: String,
    pub(crate) sum: Sum,
    pub(crate) grants: Vec<Grant>,
    /// The most it may do; none: as much as it likes.
    pub(crate) operations_per_s: Option<NonZeroU32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    tokens: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    sha256: String,
    grants: Vec<Granted>,
    #[serde(default, deserialize_with = "not_null")]
    operations_per_s: Option<NonZeroU32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Granted {
    role: Role,
    #[serde(default, deserialize_with = "not_null")]
    prefix: Option<String>,
    #[serde(default, deserialize_with = "not_null")]
    start: Option<String>,
    #[serde(default, deserialize_with = "not_null")]
    end: Option<String>,
    #[serde(default)]
    encoding: Encoding,
}

/// How a grant writes keys.
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Encoding {
    #[default]
    Utf8,
    Hex,
}

/// A limit that is named has a value: a template leaves none where its variable is not set.
fn not_null<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    field: D,
) -> Result<Option<T>, D::Error> {
    let limit = Option::deserialize(field)?;
    limit.map(Some).ok_or_else(|| D::Error::custom(limits_nothing("a field")))
}

fn limits_nothing(field: &str) -> String {
    format!("{field} is empty, which would limit nothing: leave it out if that is meant")
}

/// Reads what a file holds, TOML or YAML by its name.
pub(crate) fn parse(path: &Path, text: &[u8]) -> Result<Vec<Known>, String> {
    let text = std::str::from_utf8(text).map_err(|_| "it is not UTF-8".to_owned())?;
    let file: File = match path.extension().and_then(|extension| extension.to_str()) {
        Some("toml") => Toml::from_str(text).map_err(|error| {
            let line = error.span().and_then(|span| text.get(..span.start));
            let line = line.map(|before| format!("line {}: ", before.matches('\n').count() + 1));
            without_values(&format!("{}{}", line.unwrap_or_default(), error.message()))
        }),
        Some("yaml" | "yml") => Yaml::from_str(text).map_err(|e| without_values(&e.to_string())),
        _ => Err("a file of tokens ends in .toml, .yaml or .yml".to_owned()),
    }?;
    if file.tokens.len() > MAX_TOKENS {
        return Err(format!("{} tokens are more than {MAX_TOKENS}", file.tokens.len()));
    }
    let mut known: Vec<Known> = Vec::with_capacity(file.tokens.len());
    let (mut names, mut sums) = (HashSet::new(), HashSet::new());
    for entry in file.tokens {
        let name = entry.name.clone();
        let entry = known_of(entry).map_err(|reason| format!("token {name:?}: {reason}"))?;
        if !names.insert(entry.name.clone()) {
            return Err(format!("token {name:?}: there are two of this name"));
        }
        if !sums.insert(entry.sum) {
            return Err(format!("token {name:?}: another one has the same sha256"));
        }
        known.push(entry);
    }
    Ok(known)
}

fn known_of(entry: Entry) -> Result<Known, String> {
    let mut sum = Sum::default();
    hex::decode_to_slice(&entry.sha256, &mut sum).map_err(|_| {
        "sha256 must be the 64 hex digits of the token's SHA-256 sum; `vmemkv token new` makes both"
            .to_owned()
    })?;
    if entry.name.is_empty() || entry.name.len() > 256 {
        return Err("a name has 1 to 256 bytes".to_owned());
    }
    if entry.grants.len() > MAX_GRANTS {
        return Err(format!("{} grants are more than {MAX_GRANTS}", entry.grants.len()));
    }
    let grants = entry.grants.into_iter().map(grant_of).collect::<Result<_, _>>()?;
    let operations_per_s = entry.operations_per_s;
    Ok(Known { name: entry.name, sum, grants, operations_per_s })
}

fn grant_of(granted: Granted) -> Result<Grant, String> {
    let Granted { role, prefix, start, end, encoding } = granted;
    let key = |name: &str, text: Option<String>| {
        let Some(text) = text else { return Ok(Bytes::new()) };
        if text.is_empty() {
            return Err(limits_nothing(name));
        }
        let key = match encoding {
            Encoding::Utf8 => text.into_bytes(),
            Encoding::Hex => hex::decode(&text).map_err(|_| format!("{name} is not hex"))?,
        };
        if key.len() > MAX_KEY_BYTES {
            return Err(format!("{name} is longer than any key"));
        }
        Ok(Bytes::from(key))
    };
    let is_part = prefix.is_some() || start.is_some() || end.is_some();
    if role == Role::Cluster && is_part {
        return Err("the role cluster is for all keys: leave prefix, start and end out".to_owned());
    }
    let keys = if prefix.is_some() {
        if start.is_some() || end.is_some() {
            return Err("a grant has a prefix, or start and end, not both".to_owned());
        }
        KeyRange::of_prefix(key("prefix", prefix)?)
    } else {
        KeyRange::new(key("start", start)?, key("end", end)?)
    };
    if keys.is_empty() {
        return Err("a grant ends before it starts".to_owned());
    }
    Ok(Grant { role, keys })
}

/// A parser's message without the values in it: of what it quotes only names of fields stay, and what is expected.
fn without_values(message: &str) -> String {
    let unquoted: Vec<_> = message.split('"').step_by(2).collect();
    let mut told = String::new();
    for (at, part) in unquoted.join("\"..\"").replace('\n', " ").split('`').enumerate() {
        if at % 2 == 0 {
            told.push_str(part);
        } else if told.ends_with("field ") || told.contains("expected") {
            told = format!("{told}`{part}`");
        } else {
            told.push_str("`..`");
        }
    }
    told
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUM: &str = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08";

    fn toml(text: &str) -> Result<Vec<Known>, String> {
        parse(Path::new("tokens.toml"), text.replace("SUM", SUM).as_bytes())
    }

    #[test]
    fn both_formats_say_the_same() {
        let from_toml = toml(
            r#"
            [[tokens]]
            name = "shop"
            sha256 = "SUM"
            grants = [
                { role = "write", prefix = "shop:" },
                { role = "read", start = "61", end = "7aff", encoding = "hex" },
            ]
            operations_per_s = 1000
            [[tokens]]
            name = "operator"
            sha256 = "0000000000000000000000000000000000000000000000000000000000000000"
            grants = [{ role = "admin" }]
            "#,
        );
        let from_yaml = r#"
tokens:
  - name: shop
    sha256: "SUM"
    grants:
      - { role: write, prefix: "shop:" }
      - { role: read, start: "61", end: "7aff", encoding: hex }
    operations_per_s: 1000
  - name: operator
    sha256: "0000000000000000000000000000000000000000000000000000000000000000"
    grants: [{ role: admin }]
"#;
        let from_yaml = from_yaml.replace("SUM", SUM);
        let known = from_toml.unwrap();
        assert_eq!(parse(Path::new("tokens.yaml"), from_yaml.as_bytes()).unwrap(), known);
        let [shop, operator] = &known[..] else { panic!("{known:?}") };
        assert_eq!((shop.name.as_str(), hex::encode(shop.sum).as_str()), ("shop", SUM));
        let paces = [shop, operator].map(|known| known.operations_per_s.map(NonZeroU32::get));
        assert_eq!(paces, [Some(1000), None]);
        assert_eq!(shop.grants[0].keys, KeyRange::new("shop:".into(), "shop;".into()));
        let second = KeyRange::new("a".into(), Bytes::from_static(b"z\xff"));
        assert_eq!(shop.grants[1], Grant { role: Role::Read, keys: second });
        assert_eq!(operator.grants, [Grant { role: Role::Admin, keys: KeyRange::all() }]);
        assert_eq!(toml("tokens = []").unwrap(), []);
    }

    #[test]
    fn a_limit_that_is_left_empty_grants_nothing() {
        let yaml = |grant: &str, more: &str| {
            let text = format!("tokens: [{{ name: a, sha256: '{SUM}', grants: [{grant}]{more} }}]");
            parse(Path::new("tokens.yaml"), text.as_bytes())
        };
        for field in ["prefix", "start", "end"] {
            let with = |value| yaml(&format!("{{ role: admin, {field}: {value} }}"), "");
            assert!(with("a").is_ok());
            for empty in ["''", "", "null"] {
                let error = with(empty).unwrap_err();
                assert!(error.contains("would limit nothing"), "{field}: {empty}: {error}");
            }
        }
        assert!(yaml("", ", operations_per_s: ").unwrap_err().contains("would limit nothing"));
    }

    #[test]
    fn what_is_wrong_is_said_without_a_secret() {
        let entry = |more: &str| format!("[[tokens]]\nname = \"a\"\n{more}");
        let whole = entry("sha256 = \"SUM\"\ngrants = []\n");
        for (text, told) in [
            // A file that is being written must not lock everybody out.
            (String::new(), "tokens"),
            (entry("token = \"s3cret\"\nsha256 = \"SUM\"\ngrants = []"), "unknown field `token`"),
            (entry("sha256 = \"s3cret\"\ngrants = []"), "64 hex digits"),
            (entry("sha256 = \"SUM\"\ngrants = \"s3cret\""), "invalid type"),
            (entry("sha256 = \"s3cret"), "line "),
            (entry("sha256 = \"SUM\"\ngrants = [{ role = \"s3cret\" }]"), "expected one of `read`"),
            (
                entry(
                    "sha256 = \"SUM\"\ngrants = [{ role = \"read\", start = \"b\", end = \"a\" }]",
                ),
                "ends before",
            ),
            (
                entry(
                    "sha256 = \"SUM\"\ngrants = [{ role = \"read\", prefix = \"b\", end = \"c\" }]",
                ),
                "not both",
            ),
            (
                entry("sha256 = \"SUM\"\ngrants = [{ role = \"cluster\", prefix = \"b\" }]"),
                "all keys",
            ),
            (
                entry(
                    "sha256 = \"SUM\"\ngrants = [{ role = \"read\", prefix = \"x\", encoding = \"hex\" }]",
                ),
                "not hex",
            ),
            (format!("{whole}{whole}"), "two of this name"),
            (format!("{whole}{}", whole.replace("\"a\"", "\"b\"")), "the same sha256"),
        ] {
            let error = toml(&text).unwrap_err();
            assert!(error.contains(told) && !error.contains("s3cret"), "{text}: {error}");
        }
        let error = parse(Path::new("tokens.txt"), b"").unwrap_err();
        assert!(error.contains(".toml"), "{error}");
    }
}
