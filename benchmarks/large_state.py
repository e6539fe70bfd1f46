"""Measures how much memory a store needs for its keys, for their older versions, and for leases.

python -m benchmarks.large_state [--keys 1000000] [--value-bytes 100] [--leases 100000]
"""

import argparse
import os
from collections.abc import Iterable, Iterator

from paxos_rsm.machines.base import Position
from paxos_rsm.store.codec import KvCodec, encode_command
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import LeaseGrant, Put

KEY_BYTES = 16
WARM_UP_KEYS = 1_000


def resident_bytes() -> int:
    with open("/proc/self/statm", encoding="ascii") as statm:
        return int(statm.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def puts(keys: range, value_bytes: int, mark: bytes) -> Iterator[bytes]:
    """Yields an encoded put for each key, not in the order of the keys."""
    for number in keys:
        key = b"k%0*d" % (KEY_BYTES - 1, number * 7_919 % 1_000_003 + number // 1_000_003)
        yield encode_command(Put(key, (mark + b"%d" % number).ljust(value_bytes, b".")))


def apply(machine: KeyValueMachine, commands: Iterable[bytes]) -> float:
    """Returns by how many bytes each command has increased the memory of this process."""
    before, count = resident_bytes(), 0
    for command in commands:
        machine.apply_batch((command,), Position(1, 0))
        count += 1
    return (resident_bytes() - before) / count


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures the memory that a large store needs.")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--value-bytes", type=int, default=100)
    parser.add_argument("--leases", type=int, default=100_000)
    given = parser.parse_args()
    apply(KeyValueMachine(KvCodec()), puts(range(WARM_UP_KEYS), given.value_bytes, b"warm"))
    machine = KeyValueMachine(KvCodec())
    keys, again = range(given.keys), range(given.keys // 5)
    print(f"{apply(machine, puts(keys, given.value_bytes, b'first')):5.0f} bytes for a key")
    print(f"{apply(machine, puts(again, given.value_bytes, b'second')):5.0f} bytes for an older version")
    grants = (encode_command(LeaseGrant(60, number)) for number in range(1, given.leases + 1))
    print(f"{apply(machine, grants):5.0f} bytes for a lease")


if __name__ == "__main__":
    main()
