"""The directory of ``paxos-rsm cluster``. It may be ``.``, and so may also hold the user's own files.

``cluster.json`` records size, ports, machine and objects: with other ones, the servers would not elect a leader or
not start. So without ``--data-dir``, a cluster with other options gets another directory.
"""

import itertools
import json
import shutil
from collections.abc import Mapping
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import click

from paxos_rsm.cli.failures import Failure
from paxos_rsm.errors import DirectoryLocked
from paxos_rsm.slot_log.datadir.directory import lock_directory
from paxos_rsm.slot_log.datadir.identity import IDENTITY_NAME
from paxos_rsm.slot_log.wal.files import RealFiles

DEFAULT_DIRECTORY = "paxos-rsm-cluster"
SIZE_MAX = 9
OPTIONS_FILE = "cluster.json"
SUGGEST_FRESH = "To delete the cluster's data and start over, add --fresh"


def check_options(directory: Path, wanted: Mapping[str, Any], objects: str | None = None) -> None:
    """Records the options of the cluster in ``directory``. Raises Failure if it was created with other ones."""
    directory.mkdir(parents=True, exist_ok=True)
    record_options(directory, _merged_options(directory, wanted, objects))


def _merged_options(directory: Path, wanted: Mapping[str, Any], objects: str | None) -> Mapping[str, Any]:
    """Returns ``wanted`` with the recorded objects. Raises Failure if the cluster was created with other options."""
    # Without any data directory of a server, an earlier start failed, and its options do not matter.
    if not any(directory.glob("n[1-9]")) or not (recorded := _recorded_options(directory)):
        return wanted
    old_objects = recorded.pop("object", None)
    options = {
        name: recorded.get(name) for name in (*recorded, *wanted) if recorded.get(name) != wanted.get(name)
    }
    options |= {} if _names(old_objects) <= _names(objects) else {"object": old_objects}
    if options:
        flags = " and ".join(
            _describe(f"--{name.replace('_', '-')}", value) for name, value in options.items()
        )
        # A later start may have added the objects.
        made = "extended or created" if "object" in options else "created"
        raise Failure(
            f"{directory} has a cluster that was {made} {flags}. Start it that way, or use another --data-dir. "
            f"{SUGGEST_FRESH}"
        )
    return {**wanted, "object": old_objects} if old_objects else wanted


def _describe(flag: str, value: object) -> str:
    return f"without {flag}" if value is None else f"with {flag}" if value is True else f"with {flag} {value}"


def _recorded_options(directory: Path) -> dict[str, Any]:
    """Returns no options if the file is missing. Raises Failure if it is invalid."""
    path = directory / OPTIONS_FILE
    try:
        match json.loads(path.read_bytes()):
            case {"size": int(size), "base_port": int()} as recorded if 1 <= size <= SIZE_MAX:
                return dict(recorded)
    except FileNotFoundError:
        return {}
    except ValueError:
        pass
    raise Failure(f"{path} is invalid. Remove it and the servers' directories, or use another --data-dir")


def record_options(directory: Path, layout: Mapping[str, Any]) -> None:
    (directory / OPTIONS_FILE).write_text(json.dumps(layout) + "\n", encoding="utf-8")


def _names(objects: str | None) -> set[str]:
    """Returns the names in ``NAME=MODULE:CLASS,...``. Objects may be added, not removed."""
    return {each.partition("=")[0].strip() for each in (objects or "").split(",")} - {""}


def default_directory(wanted: Mapping[str, Any], objects: str | None) -> Path:
    """Returns the first default directory that is new or has a cluster with these options."""
    for number in itertools.count(1):
        directory = Path(DEFAULT_DIRECTORY if number == 1 else f"{DEFAULT_DIRECTORY}-{number}")
        try:
            _merged_options(directory, wanted, objects)
        except Failure as other:
            click.echo(f"not used: {str(other).partition('. ')[0]}")
        else:
            break
    return directory


def delete_data(directory: Path, new_size: int) -> None:
    """Deletes the data and logs of the recorded servers. Raises Failure, and deletes nothing, if one of them runs.

    It also refuses if a server of the new cluster would find files that must not be deleted.
    """
    old_size = _recorded_options(directory).get("size", 0)
    paths = [directory / f"n{number + 1}" for number in range(max(old_size, new_size))]
    recorded, existing = paths[:old_size], [each for each in paths if each.exists()]
    with ExitStack() as locks:
        for path in existing:
            if path not in recorded or not _is_data_directory(path):
                raise Failure(
                    f"nothing was deleted, because {path} is a link, or not the data of a server in {OPTIONS_FILE}. "
                    "Move it away, or use another --data-dir"
                )
            try:
                locks.enter_context(closing(lock_directory(RealFiles(), str(path))))
            except DirectoryLocked as error:
                raise Failure(f"nothing was deleted, because {error}") from None
        for path in recorded:
            path.with_suffix(".log").unlink(missing_ok=True)
        for path in existing:
            shutil.rmtree(path)
            click.echo(f"deleted {path}")
    (directory / OPTIONS_FILE).unlink(missing_ok=True)


def _is_data_directory(path: Path) -> bool:
    if path.is_symlink() or not path.is_dir():
        return False
    names = {each.name for each in path.iterdir()}
    return not names or not names.isdisjoint(("LOCK", IDENTITY_NAME))
