"""Reads the modules and replicated objects in the wheel of ``paxos-rsm setup --package``. It imports nothing of it."""

from importlib.metadata import PathDistribution
from pathlib import Path
from zipfile import BadZipFile, ZipFile
from zipfile import Path as ZipPath

from paxos_rsm.cli.failures import Failure
from paxos_rsm.config.checks import check_objects
from paxos_rsm.errors import ConfigError

GROUP = "paxos_rsm.objects"
"""The group of entry points."""


def has_module_of(wheel: Path, machine: str) -> bool:
    path = machine.partition(":")[0].replace(".", "/")
    with ZipFile(wheel) as archive:
        return any(name.startswith((f"{path}.", f"{path}/__init__.")) for name in archive.namelist())


def objects_in(wheel: Path, *, required: bool = True) -> list[str]:
    """Returns the values for ``--object``. Raises Failure if they are ``required``, and there are none."""
    no_wheel = Failure(f"{wheel} is not a wheel; make one with `pip wheel --no-deps .`")
    if wheel.suffix != ".whl" or not wheel.is_file():
        raise no_wheel
    try:
        (folder,) = (each for each in ZipPath(wheel).iterdir() if each.name.endswith(".dist-info"))
        points = PathDistribution(folder).entry_points.select(group=GROUP)
    except (BadZipFile, ValueError, TypeError):
        raise no_wheel from None
    objects = sorted(f"{each.name}={each.value}" for each in points)
    if required and not objects:
        raise Failure(
            f'{wheel} declares no object; add [project.entry-points."{GROUP}"] to its pyproject.toml, '
            'with lines like shop = "shop:Inventory". For a raw state machine, give --machine'
        )
    try:
        check_objects(tuple(objects))
    except ConfigError as error:
        raise Failure(f"{wheel}: {error}") from None
    return objects
