"""Each exit gets the token that its entry got, whatever the order and the thread."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

from paxos_rsm.client.coordination.blocks import PairedExit, entered_block


class Manager:
    """A context manager that records the token of each entry and each exit."""

    def __init__(self):
        self.entered, self.left = [], []

    def __enter__(self):
        self.entered.append(entered_block())

    @PairedExit
    def __exit__(self, block, *raised):
        self.left.append(block)


def test_overlapping_with_statements_exit_with_their_own_tokens():
    def block():
        with manager:
            yield

    manager = Manager()
    first, second = block(), block()
    for each in (first, second, first, second):  # enter both, then exit both in the same order
        next(each, None)
    assert manager.left == manager.entered
    assert len(set(manager.left)) == 2


def test_exit_stacks_closed_in_another_thread_exit_with_their_own_tokens():
    manager, stacks = Manager(), [contextlib.ExitStack(), contextlib.ExitStack()]
    for stack in stacks:
        stack.enter_context(manager)
    with ThreadPoolExecutor(1) as pool:
        list(pool.map(contextlib.ExitStack.close, stacks))
    assert manager.left == manager.entered


def test_direct_calls_of_enter_and_exit_get_different_tokens():
    manager = Manager()
    for _ in range(2):
        manager.__enter__()
        manager.__exit__(None, None, None)
    assert len({*manager.entered, *manager.left}) == 4
