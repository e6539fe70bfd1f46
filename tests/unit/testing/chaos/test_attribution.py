"""After a run, the store is asked which write created which revision. The answers become part of the history."""

import pytest

from paxos_rsm.checker import Operation, Verdict, read_history
from paxos_rsm.checker.revisions import check_revisions
from paxos_rsm.client.types import GetResult
from paxos_rsm.testing.chaos import attribution
from paxos_rsm.testing.chaos.attribution import OpenWrite, Revisions, attribute
from paxos_rsm.testing.chaos.recorder import RunRecorder

MISSING = GetResult(b"", None, 0, 0, 0, 5)


def held(value, mod, version=1):
    """Returns the result of a get that finds this value, last written at revision ``mod``."""
    return GetResult(b"", value.encode(), version, mod - version + 1, mod, 5)


class Store:
    """The value of each key from each revision on."""

    versions: dict[str, dict[int, GetResult]]

    def __init__(self, endpoints, timeout_s):
        pass

    async def __aenter__(self):
        return self

    async def __aexit__(self, *exc_info):
        pass

    async def get(self, key, *, revision):
        found = [at for at in self.versions.get(key, {}) if at <= revision]
        return self.versions[key][max(found)] if found else MISSING


@pytest.fixture
def store(monkeypatch):
    """Replaces the client with a fake store. The test fills its ``versions``."""
    monkeypatch.setattr(attribution, "AsyncClient", Store)
    Store.versions = {}
    return Store


def test_gaps_are_revisions_that_were_not_acknowledged():
    revisions = Revisions()
    assert revisions.gaps(1) == []
    for acknowledged in (2, 3, 5, 40_000):
        revisions.observe(acknowledged, is_write=True)
    revisions.observe(6, is_write=False)
    assert revisions.highest == 40_000
    assert revisions.gaps(8) == [4, 6, 7, 8]


async def test_writes_and_deletes_are_found_at_their_gap(tmp_path, store):
    store.versions = {
        "a": {2: held("v1", 2), 3: held("v2", 3, 2)},  # 2 was acknowledged, 3 was not
        "b": {4: held("v3", 4), 5: MISSING},  # neither was
    }
    revisions = Revisions()
    revisions.observe(2, is_write=True)
    revisions.open_writes += [OpenWrite(("a",), 2), OpenWrite(("b",), 2), OpenWrite(("b",), 2)]
    with RunRecorder(tmp_path) as recorder:
        await attribute(["x"], revisions, 5, recorder)
    reads = [(op.key, op.input["revision"], op.output["kv"]) for op in read_history(recorder.history_path)]
    assert ("a", 3, {"value": "v2", "create_revision": 2, "mod_revision": 3, "version": 2}) in reads
    assert [kv["value"] for key, at, kv in reads if (key, at) == ("b", 4) and kv] == ["v3"] * 2
    assert [kv for key, at, kv in reads if (key, at) == ("b", 5)] == [None]


async def test_nothing_is_recorded_for_a_gap_that_no_open_write_can_explain(tmp_path, store):
    store.versions = {"a": {2: held("v1", 2)}}  # revision 2 was known before the open write began
    revisions = Revisions()
    revisions.open_writes.append(OpenWrite(("a",), 2))
    with RunRecorder(tmp_path) as recorder:
        await attribute(["x"], revisions, 3, recorder)
    assert recorder.history_path.read_text() == ""


async def test_the_checker_decides_with_it_and_finds_a_double_execution(tmp_path, store):
    """The reads show which of many open writes created which revision. One write with two revisions is a violation."""
    keys = [f"k{number}" for number in range(40)]
    with RunRecorder(tmp_path) as recorder:
        for number, key in enumerate(keys):
            recorder.operation(Operation(number + 1, "put", key, f"v{number}", None, 0.0, status="unknown"))
        revisions = Revisions(open_writes=[OpenWrite((key,), 1) for key in keys])
        store.versions = {
            key: {number + 2: held(f"v{number}", number + 2)} for number, key in enumerate(keys)
        }
        await attribute(["x"], revisions, len(keys) + 1, recorder)
    history = read_history(recorder.history_path)
    for op in history:
        if op.status == "ok":
            op.output = {**op.output, "revision": len(keys) + 1}
    assert check_revisions(history, timeout_s=20).verdict is Verdict.LINEARIZABLE

    # The put of k3 takes effect a second time, at revision 42.
    store.versions["k3"][42] = held("v3", 42, 2)
    with RunRecorder(tmp_path / "again") as recorder:
        await attribute(["x"], revisions, 42, recorder)
    twice = read_history(recorder.history_path)
    for op in twice:
        op.output = {**op.output, "revision": 42}
    writes = [op for op in history if op.status == "unknown"]
    assert check_revisions([*writes, *twice], timeout_s=20).verdict is Verdict.VIOLATION
