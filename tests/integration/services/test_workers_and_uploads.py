"""The workers and uploads in programs/, while random members are killed."""

import runpy
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from importlib import import_module
from itertools import count
from pathlib import Path
from random import Random
from threading import Event, Thread
from types import SimpleNamespace

import grpc
import pytest

from paxos_rsm.grpcio import FailoverChannel
from tests.integration.services.bank import CHANNEL_OPTIONS
from tests.integration.waiting import TIMEOUT_S, eventually, same_state
from tests.support.forms import long_only
from tests.support.protos import generate

KILLS, WORKERS, UPLOADERS = 8, 6, 3
OPTIONS = [*CHANNEL_OPTIONS, ("grpc.max_reconnect_backoff_ms", 500)]
BOTH = '''
"""Two services in one cluster."""
import json, files, jobs

class Both(files.Files, jobs.Jobs):
    def next_deadline_ms(self):
        return min(filter(None, [each.next_deadline_ms(self) for each in (files.Files, jobs.Jobs)]), default=None)

    def on_deadline(self, at):
        files.Files.on_deadline(self, at)
        jobs.Jobs.on_deadline(self, at)
'''


def parts_of(name):
    return [Random(f"{name} {number}").randbytes(200) for number in range(20)]


@long_only
@pytest.mark.timeout(900)
def test_every_job_finishes_once_and_every_upload_is_whole(new_cluster, tmp_path, monkeypatch, tell):
    shutil.copytree(Path(__file__).with_name("programs"), tmp_path, dirs_exist_ok=True)
    (tmp_path / "both.py").write_text(BOTH)
    generate(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    cluster = new_cluster(3, machine="both:Both", environment={"PYTHONPATH": str(tmp_path)})
    cluster.start(timeout_s=TIMEOUT_S)
    added, finished, uploaded, cut, stopping = [], [], [], [], Event()

    def add():
        for number in count():
            added.append(jobs.Add(Job(name=str(number)), timeout=TIMEOUT_S).name)
            if stopping.wait(0.02):
                return

    def work():
        with suppress(grpc.RpcError, ValueError):  # the channels are closed at the end
            for name in worker["finished_jobs"]():
                finished.append(name)  # noqa: PERF402

    def upload(uploader):
        for name in (f"{uploader} {number}" for number in count()):
            if stopping.wait(0.02):
                return
            chunks = [messages.Chunk(name=name, data=each) for each in parts_of(name)]
            try:
                uploaded.append(files.Upload(iter(chunks), timeout=TIMEOUT_S).name)
            except grpc.RpcError:
                cut.append(name)

    def stored(name):
        try:
            return files.Get(messages.File(name=name), timeout=TIMEOUT_S).data
        except grpc.RpcError as error:
            return error.code()

    def wait_for_progress():
        before = len(finished), len(uploaded)
        eventually(lambda: len(finished) > before[0] + 10 and len(uploaded) > before[1] + 5, "progress")

    with ExitStack() as stack:
        channels = [stack.enter_context(grpc.insecure_channel(each.endpoint, OPTIONS)) for each in cluster]
        channel = FailoverChannel(channels)
        monkeypatch.setitem(sys.modules, "connection", SimpleNamespace(channel=channel))
        worker = runpy.run_path(str(tmp_path / "worker.py"))
        jobs, Job = worker["jobs"], worker["Job"]
        files, messages = import_module("files_pb2_grpc").FilesStub(channel), import_module("files_pb2")
        workers = [Thread(target=work, daemon=True) for _ in range(WORKERS)]
        for each in workers:
            each.start()
        with ThreadPoolExecutor(1 + UPLOADERS) as pool:
            loads = [pool.submit(add), *(pool.submit(upload, each) for each in range(UPLOADERS))]
            try:
                for number in range(KILLS):
                    wait_for_progress()
                    leader = cluster[cluster.wait_for_leader(TIMEOUT_S, everyone=True)]
                    followers = [each for each in cluster if each is not leader]
                    (Random(number).choice(followers) if number % 2 else leader).kill()
                    wait_for_progress()
                    cluster.start(timeout_s=TIMEOUT_S)
            finally:
                stopping.set()
        for each in loads:
            each.result()
        eventually(lambda: set(finished) == set(added), "end of all jobs")
        assert all(each.is_alive() for each in workers)
        assert sorted(finished) == sorted(added)
        assert cut, "no upload has failed"
        assert all(stored(name) == b"".join(parts_of(name)) for name in uploaded)
        assert all(stored(name) in (grpc.StatusCode.NOT_FOUND, b"".join(parts_of(name))) for name in cut)
        eventually(lambda: same_state(cluster), "equal states")
    tell(
        f"{KILLS} kills: {len(added)} jobs finished once, {len(uploaded)} uploads were whole, {len(cut)} failed"
    )
