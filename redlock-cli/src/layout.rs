//! Fits text to the terminal. In a pipe, text is neither wrapped nor coloured, so `grep` finds
//! whole sentences.

use std::io;
use std::os::fd::AsFd;

use anstream::stream::RawStream;
use anstream::{AutoStream, ColorChoice};
use anstyle::Style;
use terminal_size::{Width, terminal_size_of};
use textwrap::core::{Word, display_width};
use textwrap::{Options, WordSeparator, WordSplitter};

/// The width of a terminal that does not report one.
const DEFAULT_WIDTH: usize = 80;

/// What the output can display. The default describes a pipe.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Layout {
    /// The terminal's width in columns.
    pub(crate) width: Option<usize>,
    pub(crate) has_color: bool,
}

impl Layout {
    pub(crate) fn of_stdout() -> Self {
        Self::of(&io::stdout())
    }

    pub(crate) fn of_stderr() -> Self {
        Self::of(&io::stderr())
    }

    fn of(stream: &(impl RawStream + AsFd)) -> Self {
        if !stream.is_terminal() {
            return Self::default();
        }

        let size = terminal_size_of(stream);
        Self {
            width: Some(size.map_or(DEFAULT_WIDTH, |(Width(width), _)| width.into())),
            // This honours `NO_COLOR` and `TERM=dumb`, as the help does.
            has_color: AutoStream::choice(stream) != ColorChoice::Never,
        }
    }

    pub(crate) fn paint(self, style: Style, text: &str) -> String {
        if self.has_color {
            format!("{style}{text}{style:#}")
        } else {
            text.to_owned()
        }
    }

    /// Returns `prefix`, `text` and a newline. Further lines are indented by the width of `prefix`.
    pub(crate) fn paragraph(self, prefix: &str, text: &str) -> String {
        let Some(width) = self.width else {
            return format!("{prefix}{text}\n");
        };

        let indent = display_width(prefix);
        let options = Options::new(width.saturating_sub(indent))
            .word_separator(WordSeparator::Custom(|text| {
                Box::new(words(text).into_iter())
            }))
            // Options, settings and names must stay whole, so that they can be copied.
            .word_splitter(WordSplitter::NoHyphenation)
            .break_words(false);
        let line_break = format!("\n{}", " ".repeat(indent));
        format!(
            "{prefix}{}\n",
            textwrap::wrap(text, options).join(&line_break)
        )
    }
}

/// Splits `text` where a line may end: after a space, but not inside a `command` or a "name".
fn words(text: &str) -> Vec<Word<'_>> {
    let mut words = Vec::new();
    let mut start = 0;
    let mut open_quote = None;
    for (index, character) in text.char_indices() {
        // A holder's name can contain a quote that nothing closes.
        let is_closed = || text.rfind(character) > Some(index);
        match (character, open_quote) {
            ('`' | '"', None) if is_closed() => open_quote = Some(character),
            (_, Some(quote)) if character == quote => open_quote = None,
            (' ', None) => {
                words.extend(text.get(start..=index).map(Word::from));
                start = index + 1;
            }
            _ => {}
        }
    }

    words.extend(text.get(start..).map(Word::from));
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_names_and_options_are_never_split() {
        let narrow = Layout {
            width: Some(1),
            has_color: false,
        };

        assert_eq!(
            narrow.paragraph("1. ", "Run `SHUTDOWN SAVE`, \"ä b\" --at-least"),
            "1. Run\n   `SHUTDOWN SAVE`,\n   \"ä b\"\n   --at-least\n"
        );
        assert_eq!(narrow.paragraph("", "a\"b c`d e"), "a\"b\nc`d\ne\n");
    }
}
