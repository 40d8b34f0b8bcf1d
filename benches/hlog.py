"""Reads the HdrHistogram log of `loadgen run --hlog`, because percentiles cannot be averaged."""

import base64
import collections
import itertools
import math
import struct
import zlib
from collections.abc import Iterator
from pathlib import Path

# Significant digits and lowest value, in the header of the V2 encoding.
HEADER = struct.Struct(">12xIQ16x")
# Stands for a request that was rejected, unanswered or not sent.
NEVER_NS = 200e9

# Counts by the highest value of their bucket, in nanoseconds.
Histogram = collections.Counter[int]


def zigzag_varints(data: bytes) -> Iterator[int]:
    value = shift = 0
    for byte in data:
        value |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            yield (value >> 1) ^ -(value & 1)
            value = shift = 0


def decode(text: str) -> Histogram:
    data = zlib.decompress(base64.b64decode(text)[8:])
    digits, lowest = HEADER.unpack_from(data)
    per_octave = 1 << math.ceil(math.log2(10**digits))
    histogram, index = Histogram(), 0
    for count in zigzag_varints(data[HEADER.size :]):
        if count > 0:
            octave = max(index // per_octave - 1, 0)
            end = (index - octave * per_octave + 1) << (octave + lowest.bit_length() - 1)
            histogram[end - 1] = count
        # A negative count is a run of empty buckets.
        index += max(-count, 1)
    return histogram


def p99_ms(histogram: Histogram) -> float:
    values, rank = sorted(histogram), 0.99 * histogram.total()
    ranks = itertools.accumulate(histogram[value] for value in values)
    p99 = next((value for value, reached in zip(values, ranks) if reached >= rank), NEVER_NS)
    return p99 / 1e6 if p99 < NEVER_NS else math.inf


def p99_by_minute(path: Path) -> dict[int, float]:
    """In milliseconds. Minute 1 begins with the warm-up."""
    minutes: dict[int, Histogram] = collections.defaultdict(Histogram)
    for line in path.read_text().splitlines():
        start, *fields = line.removeprefix("Tag=warmup,").split(",")
        if start[:1].isdigit():
            minutes[int(float(start) // 60) + 1].update(decode(fields[-1]))
    return {minute: p99_ms(histogram) for minute, histogram in minutes.items()}
