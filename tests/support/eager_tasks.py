"""A pytest plugin that gives every event loop of the test process an eager task factory. Needs Python 3.12."""

import asyncio
from functools import partialmethod

from paxos_rsm.testing.engine.loop import SimulatedLoop
from paxos_rsm.util import tasks


def pytest_configure():
    initialize = asyncio.BaseEventLoop.__init__

    def initialize_eager(loop):
        initialize(loop)
        loop.set_task_factory(asyncio.eager_task_factory)

    asyncio.BaseEventLoop.__init__ = initialize_eager
    # Most tests run on a simulated loop, which is otherwise never eager.
    SimulatedLoop._make_task = partialmethod(SimulatedLoop._make_task, eager_start=True)
    tasks._may_be_eager = lambda loop: loop.get_task_factory() is not None
