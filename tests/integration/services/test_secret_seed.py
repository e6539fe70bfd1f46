"""The seed, from which a command's tokens follow, stays in the log and in snapshots."""

import tarfile
from base64 import b64encode
from urllib.request import ProxyHandler, build_opener

import grpc

from paxos_rsm.services.machine.service_machine import parts_of
from tests.integration.command_line import ask
from tests.integration.waiting import TIMEOUT_S
from tests.support.lottery import Lottery
from tests.support.till import Entry, stubs

COMMANDS = (
    "log --all",
    "log --all -w json",
    "state",
    "state -w json",
    "status -w json",
    "doctor",
)
PAGES = ("metrics", "overview", "log?slot=1", "health")


class Revealing(Lottery):
    """Tells the test its seed, without storing it. A request with a note fails, which logs a traceback."""

    def Add(self, request, context):
        if request.note:
            raise ValueError("planted")
        super().Add(request, context)
        return Entry(note=parts_of(self).sources.seed.hex())


def forms_of(seed):
    """Returns the ways in which a seed, or the half in a timeout, could be shown."""
    forms = []
    for part in (seed, seed[:8], seed[8:]):
        texts = [part.hex(), str(int.from_bytes(part)), repr(part)[2:-1], b64encode(part[:6]).decode()]
        forms += [part, part[::-1], *map(str.encode, texts)]
    return forms


def test_no_tool_page_or_log_shows_the_seed(new_cluster, tmp_path):
    cluster = new_cluster(3, machine=Revealing, options={"log-level": "debug"})
    cluster.start(timeout_s=TIMEOUT_S)
    seeds = set()
    for server in cluster:
        with grpc.insecure_channel(server.endpoint, [("grpc.enable_http_proxy", 0)]) as channel:
            till = stubs.TillStub(channel)
            assert till.Add.future(Entry(note="fail"), timeout=TIMEOUT_S).code() == grpc.StatusCode.UNKNOWN
            seeds.add(bytes.fromhex(till.Add(Entry(), timeout=TIMEOUT_S).note))
    forms = [form for seed in seeds for form in forms_of(seed)]

    backup, bundle = tmp_path / "backup.db", tmp_path / "case.tar.gz"
    ask(cluster, "snapshot", "save", str(backup))
    assert any(seed in backup.read_bytes() for seed in seeds), "the search would find nothing anywhere"

    shown = {}
    for line in (*COMMANDS, f"state {backup}", f"snapshot status {backup}"):
        done = ask(cluster, *line.split())
        assert done.stdout, line
        shown[line] = done.stdout + done.stderr
    opener = build_opener(ProxyHandler({}))
    for page in PAGES:
        with opener.open(f"http://{cluster['n1'].endpoint}/{page}", timeout=TIMEOUT_S) as response:
            shown[page] = response.read()
    ask(cluster, "doctor", "--bundle", str(bundle))
    with tarfile.open(bundle) as archive:
        shown |= {each.name: archive.extractfile(each).read() for each in archive if each.isfile()}
    shown |= {name: text.encode() for name, text in cluster.logs().items()}

    assert b"notice" in shown["log --all"]
    assert b"timer" not in shown["log --all"]
    assert [name for name, data in shown.items() if any(form in data for form in forms)] == []
