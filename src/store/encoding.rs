//! The record's encoding: gzipped JSON, with one ConfigMap key per write.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::core::record::journal::{Append, CompactedHistory, JournalError, Record, SCHEMA};

/// The key for the compacted history and the deny-list.
pub(crate) const COMPACTED_KEY: &str = "folded";

/// Limit on the decompressed size of a whole record. 10,000 pods take about 2 MB, so a larger record is not kapr's.
const MAX_DECOMPRESSED: u64 = 32 << 20;

/// The key of the `n`th write. Keys sort in write order.
pub(crate) fn key(n: u64) -> String {
    format!("e{n:08}")
}

/// The sequence number of an entry key. `None` for other keys.
pub(crate) fn sequence_number(key: &str) -> Option<u64> {
    key.strip_prefix('e').filter(|digits| digits.len() == 8)?.parse().ok()
}

pub(crate) fn pack<T: Serialize>(value: &T) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    let json = serde_json::to_vec(value).expect("entries have string keys only");
    encoder.write_all(&json).and_then(|()| encoder.finish()).expect("writing to memory does not fail")
}

/// Decompresses and parses a value, deducting its size from `budget`, the bytes left of `MAX_DECOMPRESSED`.
fn unpack<T: DeserializeOwned>(bytes: &[u8], budget: &mut u64) -> Result<T, String> {
    let mut json = Vec::new();
    let size = GzDecoder::new(bytes).take(*budget + 1).read_to_end(&mut json).map_err(|e| format!("not gzip: {e}"))?;
    let remaining = budget.checked_sub(u64::try_from(size).unwrap_or(u64::MAX));
    *budget = remaining.ok_or_else(|| format!("the record unpacks to more than {} MiB", MAX_DECOMPRESSED >> 20))?;
    serde_json::from_slice(&json).map_err(|e| e.to_string())
}

/// The error message for an entry in a newer record format, if it is one.
fn newer_format_error(bytes: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Versioned {
        schema: u32,
    }
    let mut budget = MAX_DECOMPRESSED;
    let Versioned { schema } = unpack(bytes, &mut budget).ok()?;
    (schema > SCHEMA).then(|| JournalError::NewerSchema(schema).to_string())
}

/// Decodes a ConfigMap's data into the record and its entry keys, in order. Unknown keys are ignored.
pub(crate) fn decode(data: &BTreeMap<String, Vec<u8>>) -> Result<(Record, Vec<String>), String> {
    let mut budget = MAX_DECOMPRESSED;
    let compacted = match data.get(COMPACTED_KEY) {
        Some(bytes) => unpack::<CompactedHistory>(bytes, &mut budget).map_err(|error| {
            // The cause may be a newer record format. Only entries state the format, and their keys sort first.
            let newer_format = data.values().next().and_then(|first_entry| newer_format_error(first_entry));
            newer_format.unwrap_or_else(|| format!("key {COMPACTED_KEY}: {error}"))
        })?,
        None => CompactedHistory::default(),
    };
    let keys = data.keys().filter(|key| sequence_number(key).is_some()).cloned().collect::<Vec<_>>();
    // The ConfigMap is created with its first entry, so an empty one is damaged.
    if keys.is_empty() && !data.contains_key(COMPACTED_KEY) {
        return Err("it has no entries".to_owned());
    }
    let appends = keys
        .iter()
        .map(|key| {
            let read = unpack::<Append>(&data[key], &mut budget);
            read.map_err(|error| newer_format_error(&data[key]).unwrap_or_else(|| format!("key {key}: {error}")))
        })
        .collect::<Result<Vec<_>, _>>()?;
    let record = Record::replay(compacted, appends).map_err(|e| e.to_string())?;
    Ok((record, keys))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use proptest::prelude::*;

    use super::*;
    use crate::core::record::journal::{Entry, SCHEMA};

    fn append(schema: u32) -> Append {
        let revision = "ab".repeat(32).try_into().unwrap();
        Append {
            schema,
            at: Timestamp::UNIX_EPOCH,
            by: "ann@desk".into(),
            entries: vec![Entry::Allowed { revision, amounts: None }],
        }
    }

    #[test]
    fn keys_sort_in_the_order_of_writing() {
        assert!(key(9) < key(10));
        assert_eq!(sequence_number(&key(12)), Some(12));
        assert_eq!(sequence_number("folded"), None);
        assert_eq!(sequence_number("e12"), None);
    }

    #[test]
    fn entries_round_trip_and_unknown_keys_are_ignored() {
        let data = BTreeMap::from([(key(1), pack(&append(SCHEMA))), ("note".to_owned(), b"mine".to_vec())]);
        let (record, keys) = decode(&data).unwrap();
        assert_eq!(keys, [key(1)]);
        assert_eq!(record, Record::replay(CompactedHistory::default(), [append(SCHEMA)]).unwrap());
    }

    #[test]
    fn a_damaged_record_is_never_read_as_an_empty_one() {
        assert_eq!(decode(&BTreeMap::new()).unwrap_err(), "it has no entries");
        let cut = pack(&append(SCHEMA))[..20].to_vec();
        assert!(decode(&BTreeMap::from([(key(1), cut)])).unwrap_err().starts_with("key e00000001: not gzip"));
        let newer = BTreeMap::from([(key(1), pack(&append(SCHEMA + 1)))]);
        assert!(decode(&newer).unwrap_err().contains("newer kubectl-kapr"));
    }

    #[test]
    fn a_decompression_bomb_is_rejected() {
        let bomb = pack(&"a".repeat(usize::try_from(MAX_DECOMPRESSED).unwrap() + 10));
        assert!(decode(&BTreeMap::from([(key(1), bomb)])).unwrap_err().contains("more than 32 MiB"));
    }

    #[test]
    fn many_small_bombs_share_one_limit() {
        // Each entry is valid and within the limit on its own.
        let half = usize::try_from(MAX_DECOMPRESSED / 2).unwrap();
        let large = pack(&Append { by: "a".repeat(half), ..append(SCHEMA) });
        assert!(large.len() < 100_000, "a compressed entry has {} bytes, too many for a bomb", large.len());
        let record = |keys: u64| (1..=keys).map(|n| (key(n), large.clone())).collect();
        assert!(decode(&record(1)).is_ok());
        assert_eq!(decode(&record(20)).unwrap_err(), "key e00000002: the record unpacks to more than 32 MiB");
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200), text in ".{0,200}") {
            let _ = decode(&BTreeMap::from([(key(1), bytes)]));
            let _ = decode(&BTreeMap::from([(key(1), pack(&text)), (COMPACTED_KEY.to_owned(), pack(&text))]));
        }

        #[test]
        fn corrupt_gzip_does_not_panic(at in any::<prop::sample::Index>(), byte in any::<u8>(), cut in any::<prop::sample::Index>()) {
            let mut bytes = pack(&append(SCHEMA));
            let (at, cut) = (at.index(bytes.len()), cut.index(bytes.len() + 1));
            bytes[at] = byte;
            bytes.truncate(cut);
            let _ = decode(&BTreeMap::from([(key(1), bytes)]));
        }

        #[test]
        fn corrupt_json_fails_or_round_trips(at in any::<prop::sample::Index>(), length in 0usize..20, replacement in "[\\[\\]{}\",:0-9a-z-]{0,12}") {
            let mut text = serde_json::to_string(&append(SCHEMA)).unwrap();
            let start = at.index(text.len());
            let end = (start + length).min(text.len());
            text.replace_range(start..end, &replacement);
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(text.as_bytes()).unwrap();
            let read = decode(&BTreeMap::from([(key(1), encoder.finish().unwrap())]));
            // Anything that decodes must round-trip.
            if let Ok((record, _)) = read {
                let append: Append = serde_json::from_str(&text).unwrap();
                prop_assert_eq!(decode(&BTreeMap::from([(key(1), pack(&append))])).unwrap().0, record);
            }
        }
    }
}
