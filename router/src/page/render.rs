//! The page as HTML: one file with its styles and its script, and the first content put into it.
//!
//! Invariants: no text of a server or user becomes markup; what was put in is not searched for marks;
//! styles and scripts run by a number that is new each time, and no others do.

use super::status::Status;
use crate::text::html;

const TEMPLATE: &str = include_str!("page.html");

/// The page. `nonce` is of letters and digits.
pub(super) fn page(status: &Status, nonce: &str) -> String {
    let (title, state) = match status.healthy {
        true => ("vmemkv: healthy", "well"),
        false => ("vmemkv: not healthy", "ill"),
    };
    let problems = problems(status);
    let facts = facts(status);
    let headline = html(&status.headline);
    // In the order of the template.
    let parts = [
        ("{{title}}", title),
        ("{{nonce}}", nonce),
        ("{{state}}", state),
        ("{{headline}}", headline.as_str()),
        ("{{problems}}", problems.as_str()),
        ("{{facts}}", facts.as_str()),
        ("{{nonce}}", nonce),
    ];
    let (mut page, mut rest) = (String::with_capacity(TEMPLATE.len() + 4096), TEMPLATE);
    for (mark, part) in parts {
        // A test sees to it that all of them are there.
        let (before, after) = rest.split_once(mark).unwrap_or((rest, ""));
        page += before;
        page += part;
        rest = after;
    }
    page + rest
}

fn problems(status: &Status) -> String {
    let first = status.problems.first.iter().map(|problem| {
        format!(
            "<li><strong>{}</strong> <span>{}</span></li>",
            html(&problem.what),
            html(&problem.advice)
        )
    });
    let more = match status.problems.more {
        0 => String::new(),
        more => format!("<li>and {more} more: vmemkv status</li>"),
    };
    first.chain([more]).collect()
}

fn facts(status: &Status) -> String {
    let facts = status.facts.iter();
    facts
        .map(|(name, text)| format!("<div><dt>{}</dt><dd>{}</dd></div>", html(name), html(text)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::page::status::Listed;
    use crate::service::problems::Problem;

    #[test]
    fn the_first_content_is_there_and_no_mark_is_left() {
        let status = Status {
            headline: "All is {{facts}}".to_owned(),
            facts: vec![("Keys".to_owned(), "118".to_owned())],
            ..Status::default()
        };
        let page = page(&status, "0123");
        assert!(page.contains("All is {{facts}}<") && page.contains("<dd>118</dd>"));
        assert_eq!(page.matches("{{").count(), 1, "a mark is left");
        assert_eq!(page.matches("nonce=\"0123\"").count(), 2);
        assert!(page.trim_end().ends_with("</html>"));
    }

    #[test]
    fn texts_of_servers_cannot_break_out() {
        let evil = "</strong></ul><script>alert(1)</script>\" onload='x'";
        let problem = Problem { what: evil.to_owned(), advice: evil.to_owned() };
        let status = Status {
            headline: evil.to_owned(),
            problems: Listed::at_most(5, [problem].into_iter()),
            facts: vec![(evil.to_owned(), evil.to_owned())],
            ..Status::default()
        };
        let page = page(&status, "0");
        assert_eq!(page.matches("<script").count(), TEMPLATE.matches("<script").count());
        assert!(!page.contains("</strong></ul>") && !page.contains("onload='x'"));
    }

    #[test]
    fn nothing_comes_from_elsewhere_and_no_text_is_taken_for_markup() {
        for risk in [
            " src=",
            "@import",
            "url(",
            "import(",
            "http://",
            "https://",
            "innerHTML",
            "outerHTML",
            "insertAdjacentHTML",
            "document.write",
            "eval(",
            " style=\"",
            " onclick=",
        ] {
            let allowed =
                usize::from(risk == "http://") * TEMPLATE.matches("http://www.w3.org/").count();
            assert_eq!(TEMPLATE.matches(risk).count(), allowed, "{risk}");
        }
        assert!(TEMPLATE.is_ascii());
    }
}
