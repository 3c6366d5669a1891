//! JSON lines: `{"key": "..", "value": ".."}`, and `"expiry_ms": N` for a key that expires.
//!
//! Invariants: exactly these fields; another or a doubled one is an error, since it would be lost. A file without
//! keys that expire is as it was before there were any.

use serde::{Deserialize, Serialize};

/// A line as it is read.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Line {
    pub(crate) key: String,
    pub(crate) value: String,
    /// In milliseconds since 1970; 0: never.
    #[serde(default)]
    pub(crate) expiry_ms: u64,
}

/// A line as it is written.
#[derive(Serialize)]
struct LineRef<'a> {
    key: &'a str,
    value: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiry_ms: Option<u64>,
}

/// What a line says.
pub(crate) fn parse(line: &[u8]) -> Result<Line, String> {
    let expected = r#"expected {"key": "..", "value": ".."}"#;
    // serde would take an array for the fields in their order.
    if line.trim_ascii_start().first() != Some(&b'{') {
        return Err(format!("not a JSON object; {expected}; columns need --format csv or tsv"));
    }
    serde_json::from_slice::<Line>(line).map_err(|error| {
        // The parser counts lines within this one: only its column means something here.
        let text = error.to_string();
        let reason = text.rsplit_once(" at line ").map_or(text.as_str(), |(reason, _)| reason);
        match error.column() {
            0 => format!("{reason}; {expected}"),
            column => format!("{reason} (column {column}); {expected}"),
        }
    })
}

/// A line, with its end.
pub(crate) fn write(key: &str, value: &str, expiry_ms: u64) -> Result<Vec<u8>, String> {
    let mut line = Vec::with_capacity(key.len() + value.len() + 64);
    let entry = LineRef { key, value, expiry_ms: (expiry_ms > 0).then_some(expiry_ms) };
    serde_json::to_writer(&mut line, &entry).map_err(|error| error.to_string())?;
    line.push(b'\n');
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_and_written() {
        let line = br#" {"value": "v\u20ac\n", "key": "k"} "#;
        let Line { key, value, expiry_ms } = parse(line).unwrap();
        assert_eq!((key.as_str(), value.as_str(), expiry_ms), ("k", "v\u{20ac}\n", 0));
        let line = write("k", "\"\n", 0).unwrap();
        assert_eq!(line, b"{\"key\":\"k\",\"value\":\"\\\"\\n\"}\n");
        let line = write("k", "v", 1_766_000_000_000).unwrap();
        assert_eq!(line, b"{\"key\":\"k\",\"value\":\"v\",\"expiry_ms\":1766000000000}\n");
        assert_eq!(parse(&line).unwrap().expiry_ms, 1_766_000_000_000);
    }

    #[test]
    fn broken_lines_say_why() {
        for (line, reason) in [
            (&br#"{"key": "k"}"#[..], "missing field `value`"),
            (br#"{"key": "k", "value": 1}"#, "invalid type: integer `1`, expected a string"),
            (br#"{"key": "k", "value": "v", "ttl": 3}"#, "unknown field `ttl`"),
            (br#"{"key": "k", "value": "v", "expiry_ms": -3}"#, "invalid value: integer `-3`"),
            (br#"{"key": "k", "key": "k", "value": "v"}"#, "duplicate field `key`"),
            (br#"{"key": "k", "value": "v"} x"#, "trailing characters"),
            (br#"{"key": "k", "val"#, "EOF while parsing"),
            (b"k\tv", "--format csv or tsv"),
            (br#"["k", "v"] "#, "not a JSON object"),
            (b"{\"key\": \"\xff\", \"value\": \"v\"}", "invalid unicode"),
            (br#"{"key": "\ud800", "value": "v"}"#, ""),
        ] {
            let error = parse(line).err().unwrap();
            assert!(error.contains(reason), "{error}");
            assert!(!error.contains("line 1"), "{error}");
        }
    }
}
