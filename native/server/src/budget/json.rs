//! Foresees the memory that JSON takes when it fails to decode.

/// The memory that an error about `input` may take beyond the input's size, in bytes. serde quotes
/// an unexpected string in full, with up to ten bytes for each unprintable character.
pub(super) fn error_bytes(input: &[u8]) -> usize {
    const DELETE: u8 = 0x7f;
    // The text's buffer doubles, and is then copied.
    const COPIES: usize = 3;
    if input.is_ascii() && !input.contains(&DELETE) {
        return 0;
    }
    let chars = input.utf8_chunks().flat_map(|chunk| chunk.valid().chars());
    let unusual = chars.filter(|it| *it >= char::from(DELETE));
    COPIES * unusual.map(|it| it.escape_debug().len().saturating_sub(it.len_utf8())).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_that_quotes_its_input_is_foreseen() {
        let input = format!("\"{}\"", "\u{7f}\u{80}".repeat(10_000));
        let error = serde_json::from_str::<u8>(&input).unwrap_err();
        assert!(error_bytes(input.as_bytes()) > 2 * error.to_string().len());
        assert_eq!(error_bytes("größe".as_bytes()), 0);
    }
}
