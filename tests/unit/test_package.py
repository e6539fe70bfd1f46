"""The public names of the package, and the cost of its import."""

import subprocess
import sys

import pytest

import paxos_rsm
from paxos_rsm import errors


def test_everything_that_is_named_is_there():
    for name in paxos_rsm.__all__:
        assert getattr(paxos_rsm, name) is not None
        assert name in dir(paxos_rsm)


def test_the_errors_of_the_client_are_all_exported():
    for name in errors.__all__:
        if issubclass(getattr(errors, name), errors.ClientError):
            assert name in paxos_rsm.__all__


@pytest.mark.slow
def test_a_reader_finds_what_a_replicated_object_needs():
    from paxos_rsm import Events, Leased, Replicated, command, query

    assert Replicated.__module__ == "paxos_rsm.objects.replicated"
    assert {"Events", "Leased", "Replicated", "command", "query"} <= {*dir(paxos_rsm)} - {*paxos_rsm.__all__}
    assert None not in (Events, Leased, command, query)
    [loaded] = modules_after("from paxos_rsm import *")
    assert "msgspec" not in loaded


def test_what_is_not_there_is_an_attribute_error():
    with pytest.raises(AttributeError, match="has no attribute 'Nothing'"):
        _ = paxos_rsm.Nothing


def modules_after(*statements):
    """Returns the modules that a new interpreter has imported after each statement."""
    program = "import sys\n" + "".join(f"{each}\nprint(*sys.modules)\n" for each in statements)
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    return [set(line.split()) for line in done.stdout.splitlines()]


def test_the_pure_floors_do_not_load_grpc():
    [loaded] = modules_after("import paxos_rsm.paxos.types, paxos_rsm.errors")
    assert "paxos_rsm.paxos.types" in loaded
    assert not {"grpc", "google.protobuf", "asyncio", "paxos_rsm.client"} & loaded


@pytest.mark.slow
def test_a_client_loads_what_puts_and_gets_need_and_never_the_server():
    """Importing takes time in every program, so rarely used modules are imported on first use."""
    loaded, with_both = modules_after("from paxos_rsm import AsyncClient", "from paxos_rsm import Client")
    assert {name.rpartition(".")[2] for name in loaded if name.startswith("paxos_rsm.v1.")} == {
        "access_pb2",  # kv_pb2 imports it
        "kv_pb2",
        "session_pb2",
    }
    recipes = ("transport.calls", "coordination", "leases", "cluster", "kv.scan", "kv.txn", "watches")
    assert not {f"paxos_rsm.client.{name}" for name in recipes} & loaded
    assert not {"grpc", "opentelemetry", "urllib.parse", "paxos_rsm.client.client"} & loaded
    mine = {name.split(".")[1] for name in with_both if name.startswith("paxos_rsm.")}
    assert mine == {"client", "net", "store", "v1", "errors", "util"}
    util = {name.split(".", 2)[2] for name in with_both if name.startswith("paxos_rsm.util.")}
    assert util == {
        "arguments",
        "clean_up",
        "loop_clock",
        "ordered_set",
        "os",
        "os.forks",
        "os.process",
        "protobuf",
        "structs",
        "tasks",
        "text_files",
        "varint",
    }


def test_the_package_runs_as_a_module():
    done = subprocess.run([sys.executable, "-m", "paxos_rsm", "--version"], capture_output=True, text=True)
    assert done.stdout == f"paxos-rsm {paxos_rsm.__version__}\n"
