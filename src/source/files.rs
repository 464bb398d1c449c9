//! Reading of `-f FILE`, `-f DIRECTORY` and `-f -`.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use super::url::display_name;
use super::{SourceError, text};
use crate::core::base::quote::escape_unprintable;

/// Maximum input size. It fits a KRR report of 50,000 annotated workloads, and keeps an endless pipe or a wrong file
/// from exhausting memory.
pub(crate) const MAX_BYTES: u64 = 256 << 20;

/// The file extensions read from a directory, as in kubectl.
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

/// Maximum recursion depth, which guards against directory cycles.
const MAX_DIRECTORY_DEPTH: usize = 32;

/// Expands a `-f` argument to a sorted list of files. Like the argument, they may be relative to `base`.
pub(crate) fn expand(base: &Path, argument: &str, recursive: bool) -> Result<Vec<PathBuf>, SourceError> {
    let given = Path::new(argument);
    // An empty argument names no file, but joined it would name `base`.
    let path = &if argument.is_empty() { PathBuf::new() } else { base.join(given) };
    let metadata = fs::metadata(path).map_err(|source| unreadable(argument, source))?;
    if !metadata.is_dir() {
        return Ok(vec![given.to_owned()]);
    }
    let mut files = Vec::new();
    collect(path, if recursive { MAX_DIRECTORY_DEPTH } else { 0 }, &mut files)?;
    if files.is_empty() {
        return Err(SourceError::EmptyDirectory { name: escape_unprintable(argument) });
    }
    Ok(files.iter().map(|file| given.join(file.strip_prefix(path).unwrap_or(file))).collect())
}

fn collect(directory: &Path, remaining_depth: usize, files: &mut Vec<PathBuf>) -> Result<(), SourceError> {
    let failed = |source| unreadable(&directory.to_string_lossy(), source);
    let entries = fs::read_dir(directory).map_err(failed)?.collect::<Result<Vec<_>, _>>().map_err(failed)?;
    let mut paths = entries.into_iter().map(|entry| entry.path()).collect::<Vec<_>>();
    paths.sort();
    for path in paths {
        if path.is_dir() {
            if remaining_depth > 0 && !path.is_symlink() {
                collect(&path, remaining_depth - 1, files)?;
            }
        } else if path.is_file() && path.extension().and_then(|e| e.to_str()).is_some_and(|e| EXTENSIONS.contains(&e)) {
            files.push(path);
        }
    }
    Ok(())
}

/// Reads a file as text.
pub(crate) fn read(base: &Path, path: &Path, notice: Notice) -> Result<String, SourceError> {
    let name = path.to_string_lossy();
    let path = &base.join(path);
    let failed = |source| unreadable(&name, source);
    let metadata = fs::metadata(path).map_err(failed)?;
    if metadata.is_file() && metadata.len() > MAX_BYTES {
        return Err(SourceError::TooLarge { name: escape_unprintable(&name), size: format_mebibytes(metadata.len()) });
    }
    if metadata.is_file() {
        return read_stream(&name, File::open(path).map_err(failed)?);
    }
    // A named pipe blocks until a writer opens it, and again until the writer closes it.
    with_wait_notice(&name, notice, || read_stream(&name, File::open(path).map_err(failed)?))
}

/// A callback for informational messages.
pub type Notice = fn(&str);

/// How long a read may block before a notice is printed.
const NOTICE_DELAY: Duration = Duration::from_secs(2);

/// Runs `read`, and prints a notice if it blocks for long.
pub(crate) fn with_wait_notice<T>(name: &str, notice: Notice, read: impl FnOnce() -> T) -> T {
    let (done_sender, done_receiver) = mpsc::channel::<()>();
    let name = display_name(name);
    // The thread exits when the channel closes.
    std::thread::spawn(move || {
        if done_receiver.recv_timeout(NOTICE_DELAY) == Err(mpsc::RecvTimeoutError::Timeout) {
            notice(&format!("waiting for end of input on {name} (press Ctrl-C to cancel)"));
        }
    });
    let result = read();
    drop(done_sender);
    result
}

/// Reads a stream as text, up to the size limit.
pub(crate) fn read_stream(name: &str, stream: impl Read) -> Result<String, SourceError> {
    let mut bytes = Vec::new();
    stream.take(MAX_BYTES + 1).read_to_end(&mut bytes).map_err(|source| unreadable(name, source))?;
    decode(name, bytes)
}

/// Checks the size limit and decodes the bytes.
pub(crate) fn decode(name: &str, bytes: Vec<u8>) -> Result<String, SourceError> {
    if bytes.len() as u64 > MAX_BYTES {
        return Err(SourceError::TooLarge { name: escape_unprintable(name), size: "more than 256.0 MiB".to_owned() });
    }
    text::decode(bytes).map_err(|line| SourceError::NotText { name: escape_unprintable(name), line })
}

/// Formats a size such as `5.2 MiB`. Rounds up, so that a size above the limit never displays as equal to it.
fn format_mebibytes(bytes: u64) -> String {
    let tenths = bytes.saturating_mul(10).div_ceil(1 << 20);
    format!("{}.{} MiB", tenths / 10, tenths % 10)
}

fn unreadable(name: &str, source: io::Error) -> SourceError {
    let name = display_name(name);
    if source.kind() == io::ErrorKind::NotFound {
        SourceError::Missing { name }
    } else {
        SourceError::Unreadable { name, source }
    }
}
