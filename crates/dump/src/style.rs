//! Colours for terminals.

use std::borrow::Cow;

use ottla_protocol::text::printable;

/// The style of a piece of text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Style {
    /// The first line of a frame, batch or record.
    Title,
    /// A field's name.
    Name,
    /// Secondary information: positions, types, bytes.
    Faint,
    /// An error.
    Bad,
}

/// Applies styles, if colours are on.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Colors {
    pub on: bool,
}

impl Colors {
    /// The text in its style, without control characters of its own.
    pub fn style(self, style: Style, text: &str) -> Cow<'_, str> {
        let text = printable(text);
        if !self.on || text.is_empty() {
            return text;
        }
        // "Select graphic rendition" of ECMA-48: bold, cyan, faint, red.
        let code = match style {
            Style::Title => 1,
            Style::Name => 36,
            Style::Faint => 2,
            Style::Bad => 31,
        };
        Cow::Owned(format!("\u{1b}[{code}m{text}\u{1b}[0m"))
    }
}
