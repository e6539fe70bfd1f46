"""Runs each operation n times and then 10 n times, and compares the figures after both. Needs Linux.

    python -m tests.campaigns.ageing --n 200 leases timers

The exit status is 1 if a figure has grown by more than its allowance. The allowances do not depend on n, so a larger n
finds smaller leaks.
"""

import argparse
import asyncio
import sys
from itertools import count

from tests.campaigns.ageing.operations import OPERATIONS
from tests.campaigns.ageing.site import running_site

ALLOWANCES = {
    "server heap kB": (300, 0),
    "client heap kB": (100, 0),
    "server RSS MB": (8, 0),
    "disk kB": (400, 0),
    "snapshot kB": (4, 0),
    "server files": (2, 0),
    "client files": (2, 0),
    "series": (20, 0),
    "latency ms": (10, 2.0),
    "start CPU s": (0.2, 0.5),
}
"""By figure: an amount plus a share of the first value. Bounded buffers, first uses and noise may add that much."""


async def repeat(site, operation, times, numbers):
    left = iter(range(times))

    async def work():
        for _ in left:
            await operation.run(site, next(numbers))

    async with asyncio.TaskGroup() as group:
        for _ in range(operation.at_once):
            group.create_task(work())


def growths(before, after):
    """Yields a line for each figure that has grown too much."""
    for name, (amount, share) in ALLOWANCES.items():
        first, second = before.figures[name], after.figures[name]
        if second - first > amount + share * first:
            types = (after.heaps[name] - before.heaps[name]).most_common(4) if name in after.heaps else ()
            yield f"{name} grew from {first:.1f} to {second:.1f}" + "".join(
                f", {kind} +{size / 1000:.0f}" for kind, size in types
            )


def print_row(name, times, cells):
    print(f"{name:<12}{times:>6}" + "".join(f"{each:>16}" for each in cells), flush=True)


async def age(names, n):
    """Prints the table, and returns what has grown."""
    found, numbers = [], count()
    print_row("operation", "n", ALLOWANCES)
    async with running_site() as site:
        await site.measure()  # loads the modules that a measurement needs
        for name in names:
            operation, measured = OPERATIONS[name], []
            times = max(1, n // operation.cost)
            for factor in (1, 10):
                for _ in range(factor):
                    await repeat(site, operation, times, numbers)
                    await site.compact()  # history is live data, and its peak would stay in the RSS
                measured.append(await site.measure())
            pairs = [[each.figures[figure] for each in measured] for figure in ALLOWANCES]
            print_row(
                name, times, [" > ".join(f"{each:.{int(each < 100)}f}" for each in pair) for pair in pairs]
            )
            found += [f"{name}: {each}" for each in growths(*measured)]
    return found


def main():
    parser = argparse.ArgumentParser(prog="make ageing", description=__doc__.partition("\n")[0])
    parser.add_argument("names", nargs="*", metavar="OPERATION", help=f"some of: {' '.join(OPERATIONS)}")
    parser.add_argument(
        "--n", type=int, default=1_000, help="repetitions of a cheap operation in the first round"
    )
    given = parser.parse_args()
    if unknown := set(given.names) - set(OPERATIONS):
        parser.error(f"there is no operation {min(unknown)!r}")
    found = asyncio.run(age(given.names or OPERATIONS, given.n))
    print("\n".join(found) or "nothing has grown")
    return int(bool(found))


if __name__ == "__main__":
    sys.exit(main())
