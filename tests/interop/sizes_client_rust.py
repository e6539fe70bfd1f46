"""Puts values and reads them back with etcd-client-py, which wraps Rust's etcd-client and tonic.

test_request_sizes.py describes the arguments and the output. Here a file holds a value, and an error ends the program.
"""

import asyncio
import sys
from pathlib import Path

from etcd_client import Client

TIMEOUT_S = 30


async def put_and_get(store, key, value):
    async with asyncio.timeout(TIMEOUT_S):
        await store.put(key, value)
        return bytes(await store.get(key))


async def main(address, values):
    async with Client([f"http://{address}"]).connect() as store:
        for batch, value in values.items():
            calls = int(batch.rpartition(",")[2])
            keys = [b"%02d" % number for number in range(calls)]
            for stored in await asyncio.gather(*(put_and_get(store, key, value) for key in keys)):
                sys.stdout.write(f"{batch} 0 {int(stored == value)}\n")


if __name__ == "__main__":
    address, *batches = sys.argv[1:]
    asyncio.run(main(address, {batch: Path(batch.split(",")[1]).read_bytes() for batch in batches}))
