//! Deterministic names, UIDs and hashes.

/// A deterministic generator of names and UIDs (splitmix64).
#[derive(Debug)]
pub(crate) struct Ids(u64);

impl Ids {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(super) fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(super) fn uid(&mut self) -> String {
        let (a, b) = (self.number(), self.number());
        // Set the version (4) and variant bits of a random UUID.
        let (high, low) = ((a & !0xf000) | 0x4000, (b & !(0b11 << 62)) | (0b10 << 62));
        format!(
            "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
            high >> 32,
            (high >> 16) & 0xffff,
            high & 0xffff,
            low >> 48,
            low & 0xffff_ffff_ffff
        )
    }

    /// A five-character `generateName` suffix.
    pub(super) fn suffix(&mut self) -> String {
        encode_name(self.number(), 5)
    }

    pub(super) fn container_id(&mut self) -> String {
        format!("containerd://{:016x}{:016x}{:016x}{:016x}", self.number(), self.number(), self.number(), self.number())
    }
}

/// Encodes a number as `length` characters of the Kubernetes name alphabet, which omits vowels and confusable
/// characters.
pub(super) fn encode_name(mut number: u64, length: usize) -> String {
    const ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
    (0..length)
        .map(|_| {
            let letter = ALPHABET[usize::try_from(number % 27).unwrap_or(0)];
            number /= 27;
            char::from(letter)
        })
        .collect()
}

/// FNV-1a, for hashes that only have to be stable (template hashes).
pub(super) fn fnv(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_repeat_with_the_seed_and_have_the_form_of_a_uuid() {
        let (mut first, mut second) = (Ids::new(7), Ids::new(7));
        let uid = first.uid();
        assert_eq!(uid, second.uid());
        assert_ne!(uid, first.uid());
        let parts: Vec<usize> = uid.split('-').map(str::len).collect();
        assert_eq!(parts, [8, 4, 4, 4, 12]);
        assert_eq!(uid.as_bytes()[14], b'4');
    }
}
