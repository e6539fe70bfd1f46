import asyncio
import re
from inspect import CORO_CLOSED, getcoroutinestate

import pytest

from paxos_rsm.util.tasks import as_future, start_task
from tests.project.sources import ROOT, package_modules


def plain_factory(loop, work, **options):
    return asyncio.Task(work, loop=loop, **options)


@pytest.fixture(params=[None, getattr(asyncio, "eager_task_factory", plain_factory)])
async def factory(request):
    asyncio.get_running_loop().set_task_factory(request.param)


class Work:
    has_run = False

    async def run(self):
        self.has_run = True
        return 7

    def __await__(self):
        return self.run().__await__()


@pytest.mark.parametrize("start", [lambda work: start_task(work.run()), as_future])
async def test_work_begins_after_its_caller_has_continued(factory, start):
    task = start(work := Work())
    assert not work.has_run
    assert as_future(task) is task
    assert await task == 7


@pytest.mark.parametrize("start", [start_task, as_future])
async def test_work_that_is_cancelled_at_once_never_runs(factory, start):
    work = Work()
    task = start(coroutine := work.run())
    task.cancel()
    await asyncio.wait([task])
    assert not work.has_run
    assert getcoroutinestate(coroutine) == CORO_CLOSED


@pytest.mark.slow
def test_code_that_runs_in_the_loop_of_a_program_starts_no_task_directly():
    direct = re.compile(r"(asyncio|loop|loop\(\))\.(create_task|ensure_future)\(")
    found = [
        path
        for path in package_modules()
        if not path.startswith(("paxos_rsm/cli/", "paxos_rsm/testing/"))
        and direct.search((ROOT / path).read_text(encoding="utf-8"))
    ]
    assert found == ["paxos_rsm/util/tasks.py"], "use start_task or as_future"
