"""Stores with a history, and servers that restart with other settings."""

import asyncio
from dataclasses import replace

from paxos_rsm.server.etcd.housekeeping import CHECK_S
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.machine import KeyValueMachine
from tests.stage import Stage, until


def store_after(*commands):
    """Returns a store that has executed these commands."""
    machine = KeyValueMachine(KvCodec())
    for command in commands:
        machine.execute(command)
    return machine


async def restarted(stage, **tuning):
    """Returns the stage of a new process on the same disk, once it has had time to change the quota."""
    await stage._stop()
    config = replace(stage.config, tuning=replace(stage.config.tuning, **tuning))
    stage = Stage(stage.host, config, None)
    await stage._start()
    await until(lambda: stage.node.role == "leader")
    await asyncio.sleep(3 * CHECK_S)
    return stage
