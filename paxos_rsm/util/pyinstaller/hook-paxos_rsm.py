"""Adds what PyInstaller cannot find: modules that are imported by name, and the files of the web page."""

from typing import Any

LEFT_OUT = (
    "paxos_rsm.util.pyinstaller",
    "paxos_rsm.celery",
    "paxos_rsm.grpcio",
    *(f"paxos_rsm.testing.{part}" for part in ("chaos", "checks", "engine", "protocol_sim", "world")),
    *(f"paxos_rsm.testing.{part}" for part in ("pytest_plugin", "simulating", "simulation", "tester")),
)


def hook(hook_api: Any) -> None:
    from PyInstaller.utils.hooks import collect_data_files, collect_submodules  # not a dependency

    hook_api.add_imports(*collect_submodules("paxos_rsm", _is_needed, on_error="ignore"))
    hook_api.add_datas(collect_data_files("paxos_rsm", includes=["server/monitoring/ui"]))


def _is_needed(module: str) -> bool:
    return not module.startswith(LEFT_OUT)
