"""Fetches states from running members, as ``snapshot save`` does. Nothing is reported, so it counts as no backup.

States are comparable only at one slot, and a server keeps no past states. So two members are asked to dump at a slot
that they have yet to reach. Both then dump at once, and two members may be a majority. That is why a comparison is
refused while any member reports a slow dump.
"""

import asyncio
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from paxos_rsm.cli.admin.snapshot import (
    DUMP_S,
    SlotMissed,
    choose_sources,
    receive,
    save_backup,
    stream_chunks,
)
from paxos_rsm.cli.connect import dial
from paxos_rsm.cli.diagnose.digests import MARGINS, slot_ahead
from paxos_rsm.cli.direct import ask, ask_each, ask_first, without_login
from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.files import OutputFile
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.testing.inspection.saved_state import SEE_STORE_COMMANDS, SavedState, read_backup_at
from paxos_rsm.v1.admin_pb2 import StatusResponse


async def followers_first(settings: GlobalOptions) -> Sequence[str]:
    """Returns the endpoints in the order of a backup. Raises Failure for the store and for objects."""
    await dial(settings.endpoints, settings.dial_timeout_s)
    endpoints, is_raw = await choose_sources(settings)
    if not is_raw:
        raise Failure(f"no member of a service or a raw state machine answers. {SEE_STORE_COMMANDS}")
    status = await ask_first(endpoints, "Admin/Status", settings.command_timeout_s, objects=True)
    if status.objects:
        raise Failure(f"the members run a replicated object. {SEE_STORE_COMMANDS}")
    return endpoints


def answering_statuses(settings: GlobalOptions) -> list[StatusResponse]:
    """Returns the status of each member that answers quickly. It serves only hints, which must not delay a result."""
    endpoints = map(without_login, settings.endpoints)
    answers = asyncio.run(ask_each(endpoints, "Admin/Status", settings.dial_timeout_s))
    return [each for each in answers.values() if isinstance(each, StatusResponse)]


def fetch_from_any(settings: GlobalOptions) -> tuple[str, SavedState]:
    """Returns the endpoint that a backup would choose, and its state."""
    asyncio.run(followers_first(settings))
    with _private_file() as path:
        download = save_backup(settings, path)
        return str(download["endpoint"]), read_backup_at(path)


async def fetch_at_one_slot(one: str, other: str, timeout_s: float) -> tuple[SavedState, SavedState]:
    """Returns the states of two members. Raises SlotMissed, ClientError, and Failure if dumps are slow."""
    for margin in MARGINS:
        await _require_quick_dumps(one, timeout_s)
        slot = await slot_ahead([one, other], timeout_s, margin)
        fetches = [asyncio.create_task(_fetch_at(endpoint, slot, timeout_s)) for endpoint in (one, other)]
        # Both must end, so that the next attempt knows how long a dump has taken.
        await asyncio.gather(*fetches, return_exceptions=True)
        with suppress(SlotMissed):
            return fetches[0].result(), fetches[1].result()
    raise SlotMissed


async def _require_quick_dumps(endpoint: str, timeout_s: float) -> None:
    overview = await ask(endpoint, "Admin/Overview", timeout_s)
    slowest_ms = max((server.slow_dump_ms for server in overview.servers), default=0)
    if slowest_ms:
        raise Failure(
            f"a dump blocks a member for {slowest_ms / 1000:.1f} s, so two at once could stop the cluster. Let "
            "a service dump in a child (docs/reference/state-format.md#large-states). Or stop the writes, run "
            "`paxos-rsm snapshot save` at each member in turn, and compare the files"
        )


async def _fetch_at(endpoint: str, slot: int, timeout_s: float) -> SavedState:
    with _private_file() as path:
        with OutputFile(path, "state") as out:
            await receive(out, stream_chunks(endpoint, timeout_s, DUMP_S, slot=slot))
        return read_backup_at(path)


@contextmanager
def _private_file() -> Iterator[Path]:
    """Yields a path in a temporary directory that only this user can read."""
    with tempfile.TemporaryDirectory(prefix="paxos-rsm-state-") as folder:
        yield Path(folder, "state.db")
