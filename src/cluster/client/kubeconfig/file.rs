//! Reading and rewriting one kubeconfig file.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_saphyr::DuplicateKeyPolicy;

use crate::cluster::client::error::ConnectError;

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

/// Reads the YAML documents of a file, usually one.
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Result<Vec<T>, ConnectError> {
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
    let options = serde_saphyr::options! { duplicate_keys: DuplicateKeyPolicy::LastWins };
    serde_saphyr::read_with_options(&mut bytes.as_slice(), options).collect::<Result<_, _>>().map_err(|error| {
        // Keep only the first line: the others quote the file, which may contain a token.
        let text = error.to_string();
        let reason = text.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned();
        ConnectError::KubeconfigInvalid { path: path.to_owned(), reason }
    })
}

/// `PATH.lock`, which kubectl also holds while it writes a kubeconfig.
pub(in crate::cluster::client) struct Lock {
    path: PathBuf,
    _file: tempfile::TempPath,
}

impl Lock {
    /// Waits a few seconds for another process.
    pub(in crate::cluster::client) async fn acquire(path: &Path) -> io::Result<Self> {
        if !path.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut lock = std::path::absolute(path)?.into_os_string();
        lock.push(".lock");
        let deadline = tokio::time::Instant::now() + Duration::from_secs(5);
        while let Err(error) = fs::File::create_new(&lock) {
            if error.kind() != ErrorKind::AlreadyExists || tokio::time::Instant::now() >= deadline {
                return Err(error);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        Ok(Self { path, _file: tempfile::TempPath::try_from_path(lock)? })
    }

    /// A key in the `config` of a user's auth provider.
    pub(in crate::cluster::client) fn auth_provider_value(&self, user: &str, key: &str) -> Option<String> {
        let documents = read::<Value>(&self.path).ok()?;
        let entry = documents.first()?["users"].as_array()?.iter().find(|entry| entry["name"] == user)?;
        entry["user"]["auth-provider"]["config"][key].as_str().map(str::to_owned)
    }

    /// Sets such keys. Like kubectl, it drops comments.
    pub(in crate::cluster::client) fn update_auth_provider(
        &self,
        user: &str,
        values: &[(&str, &str)],
    ) -> io::Result<()> {
        rewrite(&self.path, user, values)
    }
}

fn rewrite(path: &Path, user: &str, values: &[(&str, &str)]) -> io::Result<()> {
    let documents = read::<Value>(path).map_err(io::Error::other)?;
    let [mut document] = <[Value; 1]>::try_from(documents).map_err(|_| io::Error::other("it has several documents"))?;
    let users = document.get_mut("users").and_then(Value::as_array_mut);
    let entry = users.and_then(|users| users.iter_mut().find(|entry| entry["name"] == user));
    let config = entry.and_then(|entry| entry.pointer_mut("/user/auth-provider/config")?.as_object_mut());
    let config = config.ok_or_else(|| io::Error::other("the user has changed"))?;
    config.extend(values.iter().map(|(key, value)| ((*key).to_owned(), Value::from(*value))));
    // Replace the file atomically, so that a crash cannot lose the other entries.
    let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(Path::new(".")))?;
    file.write_all(serde_saphyr::to_string(&document).map_err(io::Error::other)?.as_bytes())?;
    let metadata = path.metadata()?;
    file.as_file().set_permissions(metadata.permissions())?;
    #[cfg(unix)]
    {
        use std::os::unix::fs::{MetadataExt as _, fchown};
        // Under sudo, the file must remain the user's. Others may not change the owner, and need not.
        let _ = fchown(file.as_file(), Some(metadata.uid()), Some(metadata.gid()));
    }
    file.persist(path).map(drop).map_err(|error| error.error)
}
