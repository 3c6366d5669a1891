//! Texts for people.
//!
//! Invariants: a key is readable and bounded, whatever its bytes; the words and units are those of the
//! command line.

/// The most characters of a text that a server or a user has chosen.
const MOST: usize = 500;
/// The most bytes of a key that are shown.
const KEY_BYTES: usize = 48;

/// A key, as the command line shows it.
pub(crate) fn key(key: &[u8]) -> String {
    let shown = &key[..key.len().min(KEY_BYTES)];
    let dots = if key.len() > KEY_BYTES { ".." } else { "" };
    match std::str::from_utf8(shown) {
        Ok(text) if !text.chars().any(char::is_control) => format!("{text:?}{dots}"),
        _ => format!("\"{}\"{dots}", shown.escape_ascii()),
    }
}

/// The keys of a shard, or of neighbours.
pub(crate) fn range(start: &[u8], end: &[u8]) -> String {
    match (start.is_empty(), end.is_empty()) {
        (true, true) => "all keys".to_owned(),
        (true, false) => format!("keys below {}", key(end)),
        (false, true) => format!("keys from {}", key(start)),
        (false, false) => format!("keys from {} to below {}", key(start), key(end)),
    }
}

/// A text of somebody else, without its end if it is long.
pub(crate) fn cut(text: &str) -> String {
    match text.char_indices().nth(MOST) {
        Some((end, _)) => format!("{}..", &text[..end]),
        None => text.to_owned(),
    }
}

/// A number, with its thousands apart.
pub(crate) fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() * 4 / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A number with its noun, which takes an `s` if there is not one of it.
pub(crate) fn counted(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", count(number), if number == 1 { "" } else { "s" })
}

/// A number of bytes.
pub(crate) fn bytes(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let mut value = bytes as f64 / 1024.0;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    format!("{value:.1} {}", UNITS[unit])
}

/// Text as a part of HTML, in an element or in an attribute.
pub(crate) fn html(text: &str) -> String {
    let mut html = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => html.push_str("&amp;"),
            '<' => html.push_str("&lt;"),
            '>' => html.push_str("&gt;"),
            '"' => html.push_str("&quot;"),
            '\'' => html.push_str("&#39;"),
            c => html.push(c),
        }
    }
    html
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_readable_and_bounded() {
        assert_eq!(key(b"user:1"), "\"user:1\"");
        assert_eq!(key(&[0xff, b'a']), "\"\\xffa\"");
        assert!(key(&[b'a'; 4096]).ends_with("a\".."));
        assert!(key(&[0; 4096]).len() < 4 * KEY_BYTES + 8);
        assert_eq!(range(b"", b""), "all keys");
        assert_eq!(range(b"a", b"b"), "keys from \"a\" to below \"b\"");
    }

    #[test]
    fn numbers_are_as_people_write_them() {
        let numbers = [0, 999, 1_000, 1_234_567].map(count);
        assert_eq!(numbers, ["0", "999", "1,000", "1,234,567"]);
        assert_eq!([0, 1, 2].map(|n| counted(n, "shard")), ["0 shards", "1 shard", "2 shards"]);
        assert_eq!([1023, 1 << 20, u64::MAX].map(bytes), ["1023 B", "1.0 MiB", "16384.0 PiB"]);
    }

    #[test]
    fn long_texts_are_cut_between_characters() {
        assert_eq!(cut("zone"), "zone");
        let long = "\u{20ac}".repeat(MOST + 1);
        assert_eq!(cut(&long).chars().count(), MOST + 2);
    }

    #[test]
    fn text_becomes_no_markup() {
        assert_eq!(html("<a b='c' d=\"e\">&"), "&lt;a b=&#39;c&#39; d=&quot;e&quot;&gt;&amp;");
    }
}
