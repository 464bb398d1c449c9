//! SHA-256 digests for identities and object names. They are stored, so their form must not change.

use std::fmt::Write as _;

use sha2::{Digest as _, Sha256};

/// The maximum length of a Kubernetes object name.
pub(crate) const MAX_NAME_LEN: usize = 253;

/// The first `digits` of the digest's 64 hex digits.
pub(crate) fn hex_digest(data: impl AsRef<[u8]>, digits: usize) -> String {
    let mut hex = String::new();
    for byte in Sha256::digest(data) {
        let _ = write!(hex, "{byte:02x}");
    }
    hex.truncate(digits);
    hex
}

/// Truncates a name that is too long for a Kubernetes object, and appends a hash to keep it unique.
pub(crate) fn fit_object_name(name: String) -> String {
    if name.len() <= MAX_NAME_LEN {
        return name;
    }
    let suffix = format!("-{}", hex_digest(&name, 8));
    format!("{}{suffix}", name[..MAX_NAME_LEN - suffix.len()].trim_end_matches(['-', '.']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_the_sha256_test_vector() {
        assert_eq!(hex_digest("abc", 64), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        assert_eq!(hex_digest("abc", 8), "ba7816bf");
    }
}
