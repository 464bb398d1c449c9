//! A line splitter with bounded memory.

/// Maximum line length in bytes; the rest is dropped. A status message has at most 4000 characters.
const LONGEST: usize = 4000 * 4;

/// Splits bytes into lines. A carriage return also ends a line, because progress bars use it.
#[derive(Debug, Default)]
pub(super) struct Lines {
    begun: Vec<u8>,
}

impl Lines {
    /// Returns the non-empty lines that these bytes complete.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Vec<String> {
        let mut whole = Vec::new();
        for byte in bytes {
            match byte {
                b'\n' | b'\r' => whole.extend(self.rest()),
                byte if self.begun.len() < LONGEST => self.begun.push(*byte),
                _ => {}
            }
        }
        whole
    }

    /// Returns the unterminated last line.
    pub(super) fn rest(&mut self) -> Option<String> {
        let bytes = std::mem::take(&mut self.begun);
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
        assert_eq!(lines.push(&vec![b'x'; LONGEST * 2]), Vec::<String>::new());
        assert_eq!(lines.rest().map(|line| line.len()), Some(LONGEST));
        assert_eq!(lines.rest(), None);
    }
}
