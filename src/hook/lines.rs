//! A line splitter with bounded memory.

/// Maximum line length in bytes; the rest is dropped. A status message has at most 4000 characters, of up to
/// 4 bytes each.
const MAX_LINE_LEN: usize = 4000 * 4;

/// Splits bytes into lines. A carriage return also ends a line, because progress bars use it.
#[derive(Debug, Default)]
pub(super) struct Lines {
    partial: Vec<u8>,
}

impl Lines {
    /// Returns the non-empty lines that these bytes complete.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Vec<String> {
        let mut complete_lines = Vec::new();
        for byte in bytes {
            match byte {
                b'\n' | b'\r' => complete_lines.extend(self.flush()),
                byte if self.partial.len() < MAX_LINE_LEN => self.partial.push(*byte),
                _ => {}
            }
        }
        complete_lines
    }

    /// Ends the current line and returns it trimmed, unless it is empty.
    pub(super) fn flush(&mut self) -> Option<String> {
        let bytes = std::mem::take(&mut self.partial);
        let line = String::from_utf8_lossy(&bytes).trim().to_owned();
        (!line.is_empty()).then_some(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_split_and_truncated() {
        let mut lines = Lines::default();
        assert_eq!(lines.push(b"one\ntw"), ["one"]);
        assert_eq!(lines.push(b"o\r10 %\r\n\n"), ["two", "10 %"]);
        assert_eq!(lines.push(&vec![b'x'; MAX_LINE_LEN * 2]), Vec::<String>::new());
        assert_eq!(lines.flush().map(|line| line.len()), Some(MAX_LINE_LEN));
        assert_eq!(lines.flush(), None);
    }
}
