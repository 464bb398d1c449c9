"""Writes Prometheus TSDB blocks.

`promtool tsdb create-blocks-from` would parse about 300 million lines of text for the large benchmark. Here a chunk is
encoded once and shared by many series. The format is described in tsdb/docs/format of prometheus/prometheus."""

import collections
import functools
import itertools
import json
import operator
import struct
from collections.abc import Iterable

# The largest block that Prometheus compacts to with its default retention.
BLOCK_MS = 18 * 3600 * 1000
XOR_ENCODING = b"\x01"

Chunk = collections.namedtuple("Chunk", "first_ms last_ms samples encoded")


def crc_table_entry(value):
    for _ in range(8):
        value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
    return value


CRC_TABLE = [crc_table_entry(byte) for byte in range(256)]


def with_crc(data):
    """Appends the CRC-32C, which the standard library lacks."""
    crc = 0xFFFFFFFF
    for byte in data:
        crc = CRC_TABLE[(crc ^ byte) & 0xFF] ^ crc >> 8
    return data + struct.pack(">I", crc ^ 0xFFFFFFFF)


@functools.lru_cache(maxsize=1 << 14)
def uvarint(number):
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


def varint(number):
    return uvarint(number << 1 ^ number >> 63)


def string(text):
    return uvarint(len(text.encode())) + text.encode()


def table(entries):
    """An index section: its length, the number of entries, the entries and a checksum."""
    body = struct.pack(">I", len(entries)) + b"".join(entries)
    return struct.pack(">I", len(body)) + with_crc(body)


def encode_changes(words: tuple[int, ...], shifts_ms: Iterable[int] = ()) -> bytes:
    """The bits of all samples but the first. Each begins with the change of the interval, except for the second sample."""
    stream, length = 0, -1
    # The window of bits in which values differ, and a mask of the others.
    width, trailing, outside = 0, 0, -1
    for delta, shift in itertools.zip_longest(map(operator.xor, words, words[1:]), shifts_ms):
        if delta == 0:
            code, size = 0, 2
        elif not delta & outside:
            code, size = 0b010 << width | delta >> trailing, 3 + width
        else:
            leading, trailing = min(64 - delta.bit_length(), 31), (delta & -delta).bit_length() - 1
            width = 64 - leading - trailing
            outside = ~(((1 << width) - 1) << trailing)
            header = 0b011 << 11 | leading << 6 | width % 64
            code, size = header << width | delta >> trailing, 14 + width
        if shift:
            # 17 bits and their prefix replace the 0 of an unchanged interval.
            code, size = (0b110 << 17 | shift % (1 << 17)) << size - 1 | code, size + 19
        stream = stream << size | code
        length += size

    padding = -length % 8
    return (stream << padding).to_bytes((length + padding) // 8, "big")


def encode_chunk(first_ms, interval_ms, values):
    """Encodes samples with Gorilla compression. A chunk must not cross a multiple of BLOCK_MS."""
    words = struct.unpack(f">{len(values)}Q", struct.pack(f">{len(values)}d", *values))
    data = struct.pack(">H", len(values)) + varint(first_ms) + struct.pack(">Q", words[0])
    if len(words) > 1:
        data += uvarint(interval_ms) + encode_changes(words)
    last_ms = first_ms + interval_ms * (len(values) - 1)
    return Chunk(first_ms, last_ms, len(values), uvarint(len(data)) + with_crc(XOR_ENCODING + data))


@functools.lru_cache(maxsize=1 << 14)
def encode_constant(first_ms: int, interval_ms: int, value: float, count: int) -> Chunk:
    return encode_chunk(first_ms, interval_ms, [value] * count)


def encode_series(last_ms, interval_ms, values):
    """The chunks of samples that end at `last_ms`."""
    chunks, first_ms = [], last_ms - interval_ms * (len(values) - 1)
    start = 0
    while start < len(values):
        count = min(120, -(-(BLOCK_MS - first_ms % BLOCK_MS) // interval_ms))
        samples = values[start:start + count]
        if samples.count(samples[0]) == len(samples):
            chunks.append(encode_constant(first_ms, interval_ms, samples[0], len(samples)))
        else:
            chunks.append(encode_chunk(first_ms, interval_ms, samples))
        first_ms, start = first_ms + count * interval_ms, start + count
    return chunks


def encode_stamped(times_ms: list[int], values: list[float]) -> list[Chunk]:
    """The chunks of samples with their own timestamps. Neighboring intervals must differ by less than a minute."""
    chunks = []
    for _, samples in itertools.groupby(zip(times_ms, values), key=lambda sample: sample[0] // 3_600_000):
        times, amounts = zip(*samples)
        words = struct.unpack(f">{len(amounts)}Q", struct.pack(f">{len(amounts)}d", *amounts))
        data = struct.pack(">H", len(words)) + varint(times[0]) + struct.pack(">Q", words[0])
        if intervals := list(map(operator.sub, times[1:], times)):
            data += uvarint(intervals[0]) + encode_changes(words, [0, *map(operator.sub, intervals[1:], intervals)])
        chunks.append(Chunk(times[0], times[-1], len(words), uvarint(len(data)) + with_crc(XOR_ENCODING + data)))
    return chunks


def write(directory, series):
    """Writes `series`, an iterable of (labels, chunks in time order), and returns the number of samples."""
    blocks = collections.defaultdict(lambda: collections.defaultdict(list))
    for labels, chunks in series:
        key = tuple(sorted(labels.items()))
        for chunk in chunks:
            blocks[chunk.first_ms // BLOCK_MS][key].append(chunk)
    return sum(write_block(directory, number, block) for number, block in blocks.items())


def write_block(directory, number, block):
    ulid = f"{number:026}"
    (directory / ulid / "chunks").mkdir(parents=True)
    series = sorted(block.items())
    chunks = [chunk for _, series_chunks in series for chunk in series_chunks]
    header = struct.pack(">IB3x", 0x85BD40DD, 1)
    (directory / ulid / "chunks/000001").write_bytes(header + b"".join(chunk.encoded for chunk in chunks))
    (directory / ulid / "index").write_bytes(encode_index(series, len(header)))
    samples = sum(chunk.samples for chunk in chunks)
    meta = {"version": 1, "ulid": ulid, "minTime": number * BLOCK_MS, "maxTime": (number + 1) * BLOCK_MS,
            "stats": {"numSamples": samples, "numSeries": len(series), "numChunks": len(chunks)},
            "compaction": {"level": 1, "sources": [ulid]}}
    (directory / ulid / "meta.json").write_text(json.dumps(meta))
    return samples


def encode_index(series, chunk_offset):
    symbols = sorted({text for labels, _ in series for label in labels for text in label})
    symbol_refs = {text: uvarint(position) for position, text in enumerate(symbols)}
    index = bytearray(struct.pack(">IB", 0xBAAAD700, 2))
    symbols_start = len(index)
    index += table([string(text) for text in symbols])

    series_start, postings = len(index), collections.defaultdict(list)
    for labels, chunks in series:
        index += bytes(-len(index) % 16)
        for label in (("", ""), *labels):
            postings[label].append(struct.pack(">I", len(index) // 16))
        entry = uvarint(len(labels)) + b"".join(symbol_refs[text] for label in labels for text in label)
        entry += uvarint(len(chunks)) + varint(chunks[0].first_ms)
        entry += uvarint(chunks[0].last_ms - chunks[0].first_ms) + uvarint(chunk_offset)
        for previous, chunk in zip(chunks, chunks[1:]):
            entry += uvarint(chunk.first_ms - previous.last_ms) + uvarint(chunk.last_ms - chunk.first_ms)
            entry += varint(len(previous.encoded))
        chunk_offset += sum(len(chunk.encoded) for chunk in chunks)
        index += uvarint(len(entry)) + with_crc(entry)

    index += bytes(-len(index) % 4)
    postings_start, offsets = len(index), []
    for (name, value), refs in sorted(postings.items()):
        offsets.append(uvarint(2) + string(name) + string(value) + uvarint(len(index)))
        index += table(refs)
    offsets_start = len(index)
    index += table(offsets)
    # The two label index sections are obsolete, and empty.
    sections = symbols_start, series_start, postings_start, offsets_start, postings_start, offsets_start
    return index + with_crc(struct.pack(">6Q", *sections))
