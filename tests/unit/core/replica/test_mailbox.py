import asyncio
import threading

import pytest

from paxos_rsm.core.replica.mailbox import Mailbox
from paxos_rsm.wire.after_read import call_after_read


@pytest.fixture
async def mailbox():
    made = Mailbox(asyncio.get_running_loop())
    made.open()
    yield made
    made.close()


async def test_reports_of_a_thread_arrive_in_order_even_if_they_overfill_the_pipe(mailbox):
    arrived, done = [], asyncio.Event()

    def post_all():
        for number in range(70_000):
            mailbox.post(arrived.append, number)
        mailbox.post(done.set)

    thread = threading.Thread(target=post_all)
    thread.start()
    thread.join()  # the event loop reads nothing meanwhile
    await done.wait()
    assert arrived == list(range(70_000))


async def test_the_work_that_follows_from_a_report_needs_no_other_iteration(mailbox):
    loop, scheduled, done = asyncio.get_running_loop(), [], asyncio.Event()

    def report():
        call_after_read(loop, done.set)
        scheduled.extend(loop._ready)

    mailbox.post(report)
    await done.wait()
    assert scheduled == []


async def test_a_report_that_fails_does_not_hold_up_the_next(mailbox):
    errors, done = [], asyncio.Event()
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context["exception"]))
    mailbox.post(int, "no number")
    mailbox.post(done.set)
    await done.wait()
    assert [type(error) for error in errors] == [ValueError]


async def test_no_report_is_lost_when_the_mailbox_closes(mailbox):
    arrived, done = [], asyncio.Event()
    mailbox.post(arrived.append, "before")
    mailbox.close()
    mailbox.post(arrived.append, "after")
    mailbox.post(done.set)
    await done.wait()
    assert arrived == ["before", "after"]
