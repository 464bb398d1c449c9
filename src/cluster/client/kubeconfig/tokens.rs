//! The tokens that an auth provider keeps in a kubeconfig file, which other processes also refresh.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use super::file::read;

/// How long to wait for another process to refresh the tokens, and to write the file.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(30);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The `config` of one user's auth provider.
pub(crate) struct StoredTokens<'a> {
    pub path: &'a Path,
    user: &'a str,
    /// Keeps another kapr from spending the same refresh token. Unlike a lock file, it ends with the process.
    _lock: Option<File>,
}

impl<'a> StoredTokens<'a> {
    /// Waits for another refresh to end, if the file system has advisory locks.
    pub(crate) async fn lock(path: &'a Path, user: &'a str) -> Self {
        let attempt = || {
            let file = File::open(path)?;
            file.try_lock()?;
            Ok(file)
        };
        // On Windows, the lock would also block every read.
        let lock = if cfg!(unix) && path.is_file() {
            retry_while(ErrorKind::WouldBlock, REFRESH_TIMEOUT, attempt).await.ok()
        } else {
            None
        };
        Self { path, user, _lock: lock }
    }

    pub(crate) fn get(&self, key: &str) -> Option<String> {
        let mut document = read::<Value>(self.path).ok()?.into_iter().next()??;
        self.config(&mut document)?.get(key)?.as_str().map(str::to_owned)
    }

    /// Like kubectl, it holds `PATH.lock` while it writes, and drops comments.
    pub(crate) async fn set(&self, values: &[(&str, &str)]) -> io::Result<()> {
        if !self.path.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let lock = std::path::absolute(self.path)?.with_added_extension("lock");
        let created = retry_while(ErrorKind::AlreadyExists, WRITE_TIMEOUT, || File::create_new(&lock)).await;
        created.map_err(|error| io::Error::other(format!("cannot create {}: {error}", lock.display())))?;
        let _lock = tempfile::TempPath::try_from_path(lock)?;
        let mut documents = read::<Value>(self.path).map_err(io::Error::other)?;
        let [Some(document)] = &mut documents[..] else { return Err(io::Error::other("it has several documents")) };
        let config = self.config(document).ok_or_else(|| io::Error::other("the user has changed"))?;
        config.extend(values.iter().map(|(key, value)| ((*key).to_owned(), Value::from(*value))));
        replace(&self.path.canonicalize()?, &serde_saphyr::to_string(document).map_err(io::Error::other)?)
    }

    fn config<'d>(&self, document: &'d mut Value) -> Option<&'d mut serde_json::Map<String, Value>> {
        let entry = document.get_mut("users")?.as_array_mut()?.iter_mut().find(|entry| entry["name"] == self.user)?;
        entry.pointer_mut("/user/auth-provider/config")?.as_object_mut()
    }
}

async fn retry_while(busy: ErrorKind, timeout: Duration, attempt: impl Fn() -> io::Result<File>) -> io::Result<File> {
    let deadline = Instant::now() + timeout;
    loop {
        match attempt() {
            Err(error) if error.kind() == busy && Instant::now() < deadline => {
                tokio::time::sleep(LOCK_POLL_INTERVAL).await;
            }
            result => return result,
        }
    }
}

/// Replaces the file atomically, so that a crash cannot lose the other entries. A mount point or a hard link can only
/// be written in place.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(Path::new(".")))?;
    file.write_all(text.as_bytes())?;
    let metadata = path.metadata()?;
    file.as_file().set_permissions(metadata.permissions())?;
    #[cfg(unix)]
    {
        use std::os::unix::fs::{MetadataExt as _, fchown};
        if metadata.nlink() > 1 {
            return fs::write(path, text);
        }
        // Under sudo, the file must remain the user's. Others may not change the owner, and need not.
        let _ = fchown(file.as_file(), Some(metadata.uid()), Some(metadata.gid()));
    }
    file.persist(path).map(drop).or_else(|_| fs::write(path, text))
}
