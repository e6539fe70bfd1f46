"""Runs a program with a blocking client in a separate process."""

import asyncio
import os
import subprocess
import sys


async def in_thread(work, *args):
    """Runs a blocking call in a thread, while this event loop continues to serve."""
    return await asyncio.wait_for(asyncio.to_thread(work, *args), 60)


PROGRAM = """
import os, sys
from paxos_rsm import Client, ClientError, Unavailable
kv = Client(sys.argv[1], timeout_s=30)
{}
"""


async def run(server, body, **environment):
    """Returns the output of a separate program. It must end by itself, with nothing on stderr."""
    program = [sys.executable, "-W", "error", "-c", PROGRAM.format(body), server.endpoint]
    done = await in_thread(
        lambda: subprocess.run(
            program, capture_output=True, text=True, timeout=50, env=dict(os.environ) | environment
        )
    )
    assert (done.returncode, done.stderr) == (0, "")
    return str(done.stdout)
