"""The recipe for service discovery keeps its promises, in a folder that has only the example."""

import re
import signal
from contextlib import closing

import pytest

from paxos_rsm import Client
from paxos_rsm.testing import PortHolder
from tests.integration.conftest import ROOT
from tests.integration.terminal import Terminal, typed
from tests.integration.waiting import eventually
from tests.manual import blocks

pytestmark = pytest.mark.manual


def test_callers_reach_only_the_running_instances_of_a_service(tmp_path):
    ((_, _, commands),) = blocks("docs/keys/recipes.md", begin="## Service discovery")
    with PortHolder() as holder, closing(Terminal(tmp_path)) as terminal:
        first, *_ = holder.take_row(6)
        one, two = (f"127.0.0.1:{port}" for port in holder.take(2))

        def here(text):
            text = re.sub(r"\b23(79|8[0-4])\b", lambda port: str(int(port[0]) - 2379 + first), text)
            return text.replace("127.0.0.1:8001", one).replace("127.0.0.1:8002", two)

        (tmp_path / "examples").mkdir()
        example = (ROOT / "examples" / "discovery.py").read_text(encoding="utf-8")
        (tmp_path / "examples" / "discovery.py").write_text(example)

        # Starts the cluster, two instances of the service, and a caller.
        programs = typed(here(commands))
        terminal.environment["PAXOS_RSM_ENDPOINTS"] = here("127.0.0.1:2379,127.0.0.1:2381,127.0.0.1:2383")
        _, servers = terminal.start(f"exec paxos-rsm cluster --base-port {first}")
        eventually(lambda: "leader: n" in servers.read_text(), "leader")
        (copy_one, _), (copy_two, _), (_, answers) = (terminal.start(f"exec {line}") for line in programs)

        def answered_by(address):
            """Whether this copy answers a request that is sent from now on."""
            seen = len(answers.read_text())
            eventually(lambda: f"from {address}\n" in answers.read_text()[seen:], f"answer from {address}")

        def registered():
            with Client(f"127.0.0.1:{first}", timeout_s=60) as kv, kv.group("services/hello") as group:
                return set(group.members)

        answered_by(one)
        answered_by(two)
        assert registered() == {one, two}

        # A killed instance disappears when its lease expires, and returns after a restart.
        terminal.kill(copy_one)
        answered_by(two)
        eventually(lambda: registered() == {two}, "end of the lease of the dead copy")

        copy_one, _ = terminal.start(f"exec {programs[0]}")
        answered_by(one)

        # After Ctrl-C, an instance disappears at once.
        copy_two.send_signal(signal.SIGINT)
        assert copy_two.wait() == 0
        assert registered() == {one}
