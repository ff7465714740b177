//! What the user has typed into the editor, and the bytes that it stands for.

use raft_kv_admin::escape;
use raft_kv_admin::value::line_ends;

/// The fields of the form. The DOM owns them while the user types, so no update can replace them.
#[derive(Clone)]
pub(super) struct Draft {
    pub key: String,
    pub value: String,
    pub is_hex: bool,
    /// The text from which `value` was made. It has the line ends that a text area drops.
    original: String,
}

impl Draft {
    /// Uses hex for a value that is not text.
    pub(super) fn new(key: &[u8], value: &[u8]) -> Self {
        let text = escape::editable_text(value);
        Self {
            key: escape::key(key),
            value: text.map_or_else(|| escape::hex(value), str::to_owned),
            is_hex: text.is_none(),
            original: text.unwrap_or_default().to_owned(),
        }
    }

    pub(super) fn value_bytes(&self) -> Result<Vec<u8>, &'static str> {
        if !self.is_hex {
            return Ok(line_ends::restore(&self.original, &self.value).into_bytes());
        }
        escape::parse_hex(&self.value).ok_or("Invalid hex. Write two digits for each byte.")
    }

    /// Converts the value from text to hex or back. A failure leaves it unchanged.
    pub(super) fn toggle_hex(&mut self) -> Result<(), &'static str> {
        let bytes = self.value_bytes()?;
        if self.is_hex {
            let text = escape::editable_text(&bytes);
            let text =
                text.ok_or("This value is binary, or has control characters. Edit it as hex.")?;
            (self.original, self.value) = (text.to_owned(), text.to_owned());
        } else {
            self.value = escape::hex(&bytes);
        }
        self.is_hex = !self.is_hex;
        Ok(())
    }

    /// Whether the value has characters that the text area does not show.
    pub(super) fn has_invisible_characters(&self) -> bool {
        !self.is_hex && escape::has_invisible(&self.original)
    }
}
