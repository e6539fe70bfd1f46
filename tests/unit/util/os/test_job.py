"""Which processes belong to the job of a shell command."""

import os
import subprocess
import sys

import pytest

from paxos_rsm.util.os.job import ShellJob


@pytest.mark.parametrize("platform", ["linux", "darwin"])
def test_a_job_is_the_descendants_that_stay_in_the_session(platform, monkeypatch):
    """On macOS the list of processes comes from ``ps``."""
    if platform == "darwin" and not os.path.exists("/bin/ps"):
        pytest.skip("needs ps")
    monkeypatch.setattr(sys, "platform", platform)
    script = "sleep 600 & echo $!; setsid sh -c 'echo $$; exec sleep 600' & wait"
    with subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE) as process:
        child, daemon = (int(process.stdout.readline()) for _ in range(2))
        job = ShellJob(process.pid, guardian=-1, session=os.getsid(0))
        try:
            assert job.members() == {process.pid, child}
            process.kill()
            process.wait()
            assert job.members() == {child}, "an orphan stays a member"
        finally:
            job.kill()
            os.kill(daemon, 9)
        assert not job.members()
