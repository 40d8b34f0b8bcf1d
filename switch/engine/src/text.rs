//! Texts in any script, for operators' notes and refund reasons, and the safe display of untrusted
//! text to operators.

use protocol::text::REASON_MAX;
use std::fmt;
use std::fmt::{Display, Write};

/// Up to `MAX` bytes of UTF-8, kept inline so that requests and records need no allocation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Text<const MAX: usize> {
    len: u8,
    bytes: [u8; MAX],
}

/// The maximum length of a note, in characters.
const NOTE_CHARS_MAX: usize = 32;

/// An operator's evidence or reason, such as the number of a ticket.
pub type Note = Text<{ NOTE_CHARS_MAX * 4 }>;

/// A merchant's reason for a refund, in its [wire form](protocol::text).
pub type WireReason = Text<REASON_MAX>;

impl<const MAX: usize> Text<MAX> {
    /// The empty text.
    pub const EMPTY: Self = Self { len: 0, bytes: [0; MAX] };

    /// Copies `text`. Returns `None` if it is too long or not UTF-8.
    pub fn new(text: &[u8]) -> Option<Self> {
        let mut copy = Self { len: u8::try_from(text.len()).ok()?, ..Self::EMPTY };
        copy.bytes.get_mut(..text.len())?.copy_from_slice(text);
        str::from_utf8(text).is_ok().then_some(copy)
    }

    /// The bytes of the text.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        // Only UTF-8 gets in through `new`.
        str::from_utf8(self.as_bytes()).unwrap_or_default()
    }
}

impl Note {
    /// Describes what [`Self::parse`] accepts, for error messages.
    pub const ALLOWED: &str = "1 to 32 characters of any script, without control characters";

    /// Parses an operator's note. Returns `None` unless it is [allowed](Self::ALLOWED).
    pub fn parse(text: &str) -> Option<Self> {
        let fits = (1..=NOTE_CHARS_MAX).contains(&text.chars().count());
        Self::new(text.as_bytes()).filter(|_| fits && !text.contains(is_control))
    }
}

impl<const MAX: usize> Default for Text<MAX> {
    fn default() -> Self {
        Self::EMPTY
    }
}

impl<const MAX: usize> fmt::Debug for Text<MAX> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.as_str())
    }
}

impl<const MAX: usize> Display for Text<MAX> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Displays a text with JSON escapes, such as `\u001b`, for the characters that could control a
/// terminal, end the line or reorder it.
pub struct Printable<'a>(pub &'a str);

impl Display for Printable<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|character| match is_control(character) {
            true => write!(f, "\\u{:04x}", u32::from(character)),
            false => f.write_char(character),
        })
    }
}

/// Whether this is a C0 or C1 control, a line or paragraph separator, or a control that embeds,
/// overrides or isolates the writing direction.
fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_has_32_characters_of_any_script() {
        for text in ["OPS-7", "已核对", "تم التحقق", &"𠮷".repeat(32)] {
            assert_eq!(Note::parse(text).unwrap().as_str(), text);
        }
        for text in ["", &"x".repeat(33), "a\nb", "\u{1b}[2J", "\u{9b}2J", "\u{202e}"] {
            assert_eq!(Note::parse(text), None, "{text:?}");
        }
    }

    #[test]
    fn overlong_or_invalid_utf8_is_rejected() {
        assert!(WireReason::new(&[b'x'; 80]).is_some());
        for bytes in [&[b'x'; 81][..], &[b'x'; 256], &"已".as_bytes()[..2]] {
            assert_eq!(WireReason::new(bytes), None);
        }
    }

    #[test]
    fn only_controls_are_escaped() {
        let shown = Printable("咖啡 \"A&B\" 5%\u{1b}[2J\r\n\u{9b}\u{202e}").to_string();
        assert_eq!(shown, r#"咖啡 "A&B" 5%\u001b[2J\u000d\u000a\u009b\u202e"#);
    }
}
