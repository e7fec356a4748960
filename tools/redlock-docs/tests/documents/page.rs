//! Extracts the checkable parts of the Markdown pages.

use crate::repository::{FILES, read};
use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};
use std::sync::LazyLock;

pub(crate) static PAGES: LazyLock<Vec<Page>> = LazyLock::new(|| {
    FILES
        .iter()
        .filter(|path| path.ends_with(".md"))
        .map(|path| Page::parse(path))
        .collect()
});

#[derive(Default)]
pub(crate) struct Page {
    pub(crate) path: &'static str,
    /// Link and image destinations, as written.
    pub(crate) links: Vec<String>,
    pub(crate) anchors: Vec<String>,
    pub(crate) spans: Vec<Span>,
    pub(crate) examples: Vec<Example>,
    shell_lines: Vec<String>,
}

/// A block of Rust code.
pub(crate) struct Example {
    /// The text after the opening fence, such as `rust,no_run`.
    pub(crate) attributes: String,
    pub(crate) code: String,
}

/// An inline code span.
pub(crate) struct Span {
    pub(crate) code: String,
    /// The prose since the previous span in the same paragraph or table cell.
    pub(crate) lead_in: String,
}

impl Page {
    pub(crate) fn find(path: &str) -> Option<&'static Self> {
        PAGES.iter().find(|page| page.path == path)
    }

    /// Returns the words of each shell line and code span, without comments.
    pub(crate) fn commands(&self) -> impl Iterator<Item = Vec<&str>> {
        let lines = self
            .shell_lines
            .iter()
            .chain(self.spans.iter().map(|span| &span.code));
        lines.map(|line| {
            line.split_whitespace()
                .take_while(|word| *word != "#")
                .collect()
        })
    }

    /// Converts a relative link on this page to a path from the repository root.
    pub(crate) fn resolve(&self, link: &str) -> String {
        if link.is_empty() {
            return self.path.to_owned();
        }

        let mut parts: Vec<&str> = self.path.split('/').collect();
        parts.pop();
        for part in link.split('/') {
            match part {
                "" | "." => {}
                ".." => assert!(
                    parts.pop().is_some(),
                    "{}: {link} leaves the repository",
                    self.path
                ),
                name => parts.push(name),
            }
        }
        parts.join("/")
    }

    fn parse(path: &'static str) -> Self {
        let mut page = Self {
            path,
            ..Self::default()
        };
        // The text of the current block, and the offset in it at which the last code span ended.
        let mut text = String::new();
        let mut span_end = 0;
        let mut is_shell = false;
        let mut is_rust = false;

        for event in Parser::new_ext(&read(path), Options::ENABLE_TABLES) {
            #[expect(
                clippy::wildcard_enum_match_arm,
                reason = "other Markdown elements need no check"
            )]
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push(dest_url.into_string());
                }
                Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))) => {
                    is_shell = matches!(&*language, "sh" | "crontab");
                    is_rust = language.starts_with("rust");
                    if is_rust {
                        page.examples.push(Example {
                            attributes: language.into_string(),
                            code: String::new(),
                        });
                    }
                }
                Event::End(TagEnd::CodeBlock) => {
                    is_shell = false;
                    is_rust = false;
                }
                Event::Text(lines) if is_rust => {
                    page.examples.last_mut().unwrap().code.push_str(&lines);
                }
                Event::Text(lines) if is_shell => {
                    page.shell_lines.extend(lines.lines().map(str::to_owned))
                }
                Event::Start(Tag::Heading { .. } | Tag::Paragraph | Tag::Item | Tag::TableCell) => {
                    text.clear();
                    span_end = 0;
                }
                Event::End(TagEnd::Heading(_)) => page.anchors.push(anchor(&text)),
                Event::Text(words) => text.push_str(&words),
                Event::SoftBreak => text.push(' '),
                Event::Code(code) => {
                    page.spans.push(Span {
                        code: code.to_string(),
                        lead_in: text[span_end..].to_owned(),
                    });
                    text.push_str(&code);
                    span_end = text.len();
                }
                _ => {}
            }
        }

        page
    }
}

/// Returns the anchor that GitHub generates for a heading.
fn anchor(heading: &str) -> String {
    let heading = heading.to_lowercase().replace(' ', "-");
    heading
        .chars()
        .filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_'))
        .collect()
}
