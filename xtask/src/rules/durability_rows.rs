//! The tables of `docs/durability.md` that say which test proves which row.
//!
//! Invariants: every row that there must be is in a table, in the list "Not yet", or (but for schedules)
//! in the list "Not here", once; a test that a table names exists in the file that it names; at least one
//! test of each fault carries its number as a word of its name: `f05`, `m05`, `ff05`.
//! What is not yet there is a warning.

use std::collections::BTreeMap;

use crate::finding::Finding;
use crate::tree::SourceFile;

const DOCUMENT: &str = "docs/durability.md";
/// Where in the document the tables and lists are.
const CHAPTER: &str = "Rows and tests";
/// The rows that there are, list by list: first and last of those that follow each other.
const LISTS: [(&str, &[(u32, u32)]); 7] = [
    ("F", &[(1, 28)]),
    ("M", &[(1, 24)]),
    ("FF", &FIELD_FAULTS),
    ("B", &[(1, 26)]),
    ("C", &[(1, 20)]),
    ("N", &[(1, 77)]),
    ("S", &[(1, 4)]),
];
/// They have kept the numbers of a longer list.
const FIELD_FAULTS: [(u32, u32); 11] = [
    (1, 1),
    (3, 3),
    (5, 8),
    (10, 15),
    (17, 19),
    (21, 22),
    (24, 27),
    (29, 29),
    (31, 33),
    (35, 41),
    (43, 43),
];
/// Schedules on which drafts failed: each needs a test, and none is beside the point.
const SCHEDULES: [&str; 2] = ["F", "M"];
/// The lists whose tests carry the number of their row.
const NUMBERED: [&str; 6] = ["F", "M", "FF", "B", "C", "S"];

/// Its list, and its number there.
type Row<'a> = (&'a str, u32);

/// The tables against the tree.
pub(crate) fn check(files: &[SourceFile]) -> Vec<Finding> {
    let Some(document) = files.iter().find(|file| file.path == DOCUMENT) else {
        return vec![Finding::error(DOCUMENT, 1, "is missing: it says which test proves what")];
    };
    let mut findings = Vec::new();
    // Row to its line and whether it is not yet tested.
    let mut seen: BTreeMap<Row<'_>, (usize, bool)> = BTreeMap::new();
    let (mut chapter, mut section) = ("", "");
    for (number, line) in (1..).zip(document.text.lines()) {
        let mut error = |what: String| findings.push(Finding::error(DOCUMENT, number, what));
        if line.starts_with('#') {
            section = line.trim_start_matches('#').trim();
            if !line.starts_with("###") {
                chapter = section;
            }
            continue;
        }
        let (ids, tests) = match section {
            _ if chapter != CHAPTER => continue,
            "Not yet" | "Not here" if line.starts_with("- ") => {
                let Some((ids, _)) = line[2..].split_once(':') else {
                    error("say what it waits for: `- F1: ...`".into());
                    continue;
                };
                (ids, None)
            }
            _ if line.starts_with("| ") && !line.starts_with("| row") => {
                let cells: Vec<_> = line.trim_matches('|').split(" | ").collect();
                let [ids, _, tests] = cells[..] else {
                    error("a row has three cells: row, what, tests".into());
                    continue;
                };
                (ids, Some(tests))
            }
            _ => continue,
        };
        let Some(rows) = parse_rows(ids) else {
            error(format!("`{}` names no rows (such as `F1`, `B2, B3`, `N4-N9`)", ids.trim()));
            continue;
        };
        if let Some(tests) = tests {
            check_tests(&rows, tests, files).into_iter().for_each(&mut error);
        }
        for row in rows {
            let (list, row_number) = row;
            if section == "Not here" && SCHEDULES.contains(&list) {
                error(format!("{list}{row_number}: every schedule needs a test"));
            }
            if seen.insert(row, (number, section == "Not yet")).is_some() {
                error(format!("{list}{row_number} is listed twice"));
            }
        }
    }
    for (list, spans) in LISTS {
        for number in spans.iter().flat_map(|(first, last)| *first..=*last) {
            let name = format!("{list}{number}");
            match seen.remove(&(list, number)) {
                None => findings.push(Finding::error(DOCUMENT, 1, format!("{name} has no row"))),
                Some((line, true)) => {
                    findings.push(Finding::warning(DOCUMENT, line, format!("{name}: not yet")));
                }
                Some((_, false)) => {}
            }
        }
    }
    for ((list, number), (line, _)) in seen {
        let what = format!("{list}{number}: there is no such row");
        findings.push(Finding::error(DOCUMENT, line, what));
    }
    findings
}

/// What is wrong with the tests of some rows.
fn check_tests(rows: &[Row<'_>], cell: &str, files: &[SourceFile]) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut names = Vec::new();
    for test in cell.split('`').skip(1).step_by(2) {
        let Some((path, name)) = test.split_once("::") else {
            wrong.push(format!("`{test}`: name a test as `path/of/file.rs::function`"));
            continue;
        };
        match files.iter().find(|file| file.path == path) {
            None => wrong.push(format!("`{test}`: there is no file {path}")),
            Some(file) if !is_test(&file.text, name) => {
                wrong.push(format!("`{test}`: {path} has no test of that name"));
            }
            Some(_) => names.push(name),
        }
    }
    if names.is_empty() {
        wrong.push("a row needs a test; without one it belongs under \"Not yet\"".into());
    }
    for (list, number) in rows.iter().filter(|(list, _)| NUMBERED.contains(list)) {
        let mark = format!("{}{number:02}", list.to_ascii_lowercase());
        if !names.iter().any(|name| name.split('_').any(|word| word == mark)) {
            wrong.push(format!("no test of {list}{number} has `{mark}` as a word of its name"));
        }
    }
    wrong
}

/// Whether there is a function of that name under a test attribute: `#[test]`, `#[tokio::test]` or the
/// same with arguments, among the attributes and comments right before it.
fn is_test(text: &str, name: &str) -> bool {
    let head = format!("fn {name}(");
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    let defines = |line: &str| {
        let line = line.strip_prefix("pub ").unwrap_or(line);
        line.strip_prefix("async ").unwrap_or(line).starts_with(&head)
    };
    lines.iter().enumerate().filter(|(_, line)| defines(line)).any(|(at, _)| {
        // Back to the end of what comes before; an attribute may go over several lines.
        let before = lines[..at].iter().rev();
        let own = before.take_while(|line| !line.is_empty() && !line.ends_with(['}', ';', '{']));
        own.into_iter().any(|line| is_test_attribute(line))
    })
}

fn is_test_attribute(line: &str) -> bool {
    let Some(attribute) = line.strip_prefix("#[") else { return false };
    let path = attribute.split(['(', ']']).next().unwrap_or_default().trim();
    path == "test" || path.ends_with("::test")
}

/// `F1, B2-B4` as single rows.
fn parse_rows(ids: &str) -> Option<Vec<Row<'_>>> {
    let mut rows = Vec::new();
    for part in ids.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last) = (parse_row(first)?, parse_row(last)?);
        if first.0 != last.0 || first.1 > last.1 {
            return None;
        }
        rows.extend((first.1..=last.1).map(|number| (first.0, number)));
    }
    Some(rows)
}

fn parse_row(id: &str) -> Option<Row<'_>> {
    let id = id.trim();
    let at = id.find(|c: char| !c.is_ascii_uppercase()).filter(|at| *at > 0)?;
    let (list, number) = id.split_at(at);
    Some((list, number.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::Severity;

    fn table(rows: &str, not_yet: &str) -> Vec<String> {
        let text = format!("## Rows and tests\n{rows}\n### Not yet\n{not_yet}\n");
        let tests = "#[test]\nfn f01_a() {}\nfn f02_b() {}\n#[test]\nfn ff01_m02_other() {}\n";
        let file = |path: &str, text: &str| SourceFile { path: path.into(), text: text.into() };
        let files = [file(DOCUMENT, &text), file("engine/tests/a.rs", tests)];
        let errors = check(&files).into_iter().filter(|f| f.severity == Severity::Error);
        errors.map(|finding| finding.message).collect()
    }

    /// All rows but F1, and F1 as given.
    fn with(row: &str) -> Vec<String> {
        let spans = LISTS.iter().flat_map(|(list, spans)| {
            spans.iter().map(move |(first, last)| format!("{list}{first}-{list}{last}"))
        });
        let all = spans.collect::<Vec<_>>().join(", ");
        table(row, &format!("- {}: waits\n", all.replacen("F1-", "F2-", 1)))
    }

    #[test]
    fn a_row_with_its_test_passes() {
        assert_eq!(with("| F1 | what | `engine/tests/a.rs::f01_a` |"), [""; 0]);
    }

    #[test]
    fn a_chapter_has_several_tables_and_a_schedule_needs_a_test() {
        let test = "`engine/tests/a.rs::ff01_m02_other`";
        let errors = |text: &str| {
            let errors = with(&format!("| F1 | what | `engine/tests/a.rs::f01_a` |\n{text}"));
            // All the others are listed as waiting.
            errors
                .into_iter()
                .filter(|error| !error.ends_with("is listed twice"))
                .collect::<Vec<_>>()
        };
        assert_eq!(errors(&format!("### Others\n| M2, FF1 | what | {test} |")), [""; 0]);
        assert_eq!(errors("### Not here\n- FF1, S1: no clocks"), [""; 0]);
        assert_eq!(errors("### Not here\n- M2: no clocks"), ["M2: every schedule needs a test"]);
    }

    #[test]
    fn only_functions_under_a_test_attribute_are_tests() {
        for (text, is) in [
            ("#[test]\nfn f() {}", true),
            ("    #[tokio::test(flavor = \"multi_thread\")]\n    async fn f() {}", true),
            ("#[test]\n#[cfg(unix)]\n// why\nfn f() {}", true),
            ("#[test]\n#[should_panic(\n    expected = \"x\"\n)]\nfn f() {}", true),
            // Helpers near a test, or with the word near them.
            ("#[test]\nfn t() {}\n\n#[inline]\nfn f() {}", false),
            ("#[test]\nfn t() {}\n#[inline]\nfn f() {}", false),
            ("#[cfg(test)]\nfn f() {}", false),
            ("#[allow(dead_code)] // for the test\nfn f() {}", false),
            ("#[test]\nfn t() { f(1) }\n", false),
            ("#[test]\nfn other_fn f() {}", false),
            ("fn f() {}", false),
        ] {
            assert_eq!(is_test(text, "f"), is, "{text}");
        }
        // Any text may stand before it: 200 bytes back is inside a character.
        for padding in 190..210 {
            let text = format!("// \u{e9}{}\n#[test]\nfn f() {{}}", "\u{e9}".repeat(padding));
            assert!(is_test(&text, "f"));
            let text = format!("//\u{e9}{}\n#[inline]\nfn f() {{}}", "\u{e9}".repeat(padding));
            assert!(!is_test(&text, "f"));
        }
    }

    #[test]
    fn a_row_id_that_is_not_ascii_is_an_error() {
        assert_eq!(parse_rows("\u{c9}1"), None);
        assert_eq!(parse_rows("F\u{e9}"), None);
        assert_eq!(parse_rows(""), None);
    }

    #[test]
    fn missing_rows_tests_files_and_numbers_are_errors() {
        let one = |row: &str, part: &str| {
            let errors = with(row);
            assert!(errors.iter().any(|error| error.contains(part)), "{row}: {errors:?}");
        };
        one("", "F1 has no row");
        one("| F1 | what | none |", "a row needs a test");
        one("| F1 | what | `engine/tests/b.rs::f01_a` |", "no file");
        one("| F1 | what | `engine/tests/a.rs::f01_x` |", "no test of that name");
        one("| F1 | what | `engine/tests/a.rs::f02_b` |", "no test of that name");
        one("| F1 | what | `engine/tests/a.rs::ff01_m02_other` |", "`f01`");
        one("| F1, F2 | what | `engine/tests/a.rs::f01_a` |", "F2 is listed twice");
        one("| F1, F99 | what | `engine/tests/a.rs::f01_a` |", "no such row");
        one("| F1, FF2 | what | `engine/tests/a.rs::f01_a` |", "no such row");
        one("| F1, FF3 | what | `engine/tests/a.rs::f01_a` |", "`ff03`");
        one("| F1, M1 | what | `engine/tests/a.rs::f01_a` |", "`m01`");
        one("| F1 and so on | what | `engine/tests/a.rs::f01_a` |", "names no rows");
    }
}
