//! An infallible writer. `BrokenPipe` ends the output silently; any other error is returned by `finish`.

use std::io::{self, Write};

/// A reporter's output. Write errors must not interrupt a run that has resizes in flight.
pub(crate) struct Sink {
    writer: Box<dyn Write + Send>,
    /// Further writes are dropped.
    closed: bool,
    error: Option<io::Error>,
}

impl Sink {
    pub(crate) fn new(writer: Box<dyn Write + Send>) -> Self {
        Self { writer, closed: false, error: None }
    }

    /// Writes and flushes `text`, so that progress is visible immediately.
    pub(crate) fn write(&mut self, text: &str) {
        if self.closed || text.is_empty() {
            return;
        }
        if let Err(error) = self.writer.write_all(text.as_bytes()).and_then(|()| self.writer.flush()) {
            self.closed = true;
            if error.kind() != io::ErrorKind::BrokenPipe {
                self.error = Some(error);
            }
        }
    }

    /// Takes the error that ended the output, other than `BrokenPipe`.
    pub(crate) fn finish(&mut self) -> io::Result<()> {
        self.error.take().map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Broken(io::ErrorKind);

    impl Write for Broken {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(self.0.into())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_broken_pipe_is_not_an_error() {
        let mut sink = Sink::new(Box::new(Broken(io::ErrorKind::BrokenPipe)));
        sink.write("one\n");
        sink.write("two\n");
        assert!(sink.finish().is_ok());
    }

    #[test]
    fn a_full_disk_is_reported_by_finish() {
        let mut sink = Sink::new(Box::new(Broken(io::ErrorKind::StorageFull)));
        sink.write("one\n");
        assert_eq!(sink.finish().unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert!(sink.finish().is_ok());
    }
}
