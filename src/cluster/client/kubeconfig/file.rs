//! Reading one kubeconfig file.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use serde::de::DeserializeOwned;
use serde_saphyr::DuplicateKeyPolicy;

use crate::cluster::client::error::ConnectError;
use crate::yaml::with_huge_numbers_rewritten;

/// What the pipes of this process have delivered, because each can be read only once.
static PIPES: Mutex<BTreeMap<PathBuf, Vec<u8>>> = Mutex::new(BTreeMap::new());

fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    if path.is_file() {
        return fs::read(path);
    }
    let mut pipes = PIPES.lock().unwrap_or_else(PoisonError::into_inner);
    if !pipes.contains_key(path) {
        pipes.insert(path.to_owned(), fs::read(path)?);
    }
    Ok(pipes[path].clone())
}

/// Reads the YAML documents of a file, usually one. An invalid one after the first is `None`.
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Result<Vec<Option<T>>, ConnectError> {
    let bytes = read_bytes(path).map_err(|source| match source.kind() {
        ErrorKind::NotFound => ConnectError::KubeconfigMissing { path: path.to_owned() },
        // Windows reports a directory as "access denied".
        _ if path.is_dir() => ConnectError::KubeconfigIsDirectory { path: path.to_owned() },
        _ => ConnectError::KubeconfigUnreadable { path: path.to_owned(), source },
    })?;
    // PowerShell writes UTF-16 with a byte order mark.
    let has_utf16_bom = bytes.starts_with(&[0xFF, 0xFE]) || bytes.starts_with(&[0xFE, 0xFF]);
    if !has_utf16_bom && std::str::from_utf8(&bytes).is_err() {
        return Err(ConnectError::KubeconfigUnreadable {
            path: path.to_owned(),
            source: ErrorKind::InvalidData.into(),
        });
    }
    parse(bytes).map_err(|error| {
        // Keep only the first line: the others quote the file, which may contain a token.
        let text = error.to_string();
        let reason = text.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned();
        ConnectError::KubeconfigInvalid { path: path.to_owned(), reason }
    })
}

fn parse<T: DeserializeOwned>(mut bytes: Vec<u8>) -> Result<Vec<Option<T>>, serde_saphyr::Error> {
    loop {
        // The user's own file needs no size limit.
        let options = serde_saphyr::options! {
            duplicate_keys: DuplicateKeyPolicy::LastWins, budget: None, coerce_quoted_scalars: true,
        };
        let mut documents =
            serde_saphyr::read_with_options(&mut bytes.as_slice(), options).collect::<Vec<_>>().into_iter();
        match documents.next().transpose() {
            Ok(first) => return Ok(std::iter::once(first).chain(documents.map(Result::ok)).collect()),
            Err(error) => {
                let rewritten = str::from_utf8(&bytes).ok().and_then(with_huge_numbers_rewritten);
                bytes = rewritten.ok_or(error)?.into_bytes();
            }
        }
    }
}
