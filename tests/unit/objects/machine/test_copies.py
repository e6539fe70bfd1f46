"""When a round begins, the executor's copy equals the applied state."""

from functools import partial
from random import Random

import pytest

from paxos_rsm.objects.machine.copies import DECODE_REQUEST, CopyFeed, ObjectCopies
from paxos_rsm.objects.machine.executor import Executor, Speculation
from paxos_rsm.objects.machine.operations import DELETE
from paxos_rsm.store.machine.types import Put
from tests.unit.objects.machine.stores import addressed, empty_store, new_store, request, transaction
from tests.unit.objects.rounds import AT, effects_of, execute


class OnCopy(Executor):
    def __init__(self, store):
        self.feed, self.copies = CopyFeed(store.objects), ObjectCopies(empty_store().objects)
        self.loads = []
        store.use_executor(self)

    def run(self, objects, jobs, start, done):
        messages = self.feed.messages(jobs, start)
        asked = DECODE_REQUEST(next(messages))
        self.copies.update(asked, partial(next, messages))
        self.loads += asked.loads
        for name in self.feed.loaded:
            assert self.copies.objects[name].digest() == objects[name].digest()
        done(Speculation(self.copies.objects, int).run(asked.jobs, asked.start))


@pytest.mark.parametrize("seed", range(10))
def test_the_copy_follows_whatever_the_log_makes_of_a_round(seed):
    rnd, store = Random(seed), new_store()
    executor = OnCopy(store)

    def call():
        name = rnd.choice(["shelf", "shelves/a", "shelves/b"])
        return request(name, rnd.choice(["add", "add", "drop", "add_later"]), rnd.choice("xy"))

    def command():
        put = Put(b"key", lease=rnd.choice([0, 0, 7]))  # the store refuses the lease after the calls have run
        return rnd.choice([call(), transaction([call(), call(), call()], put)])

    for _ in range(30):
        commands = [command() for _ in range(4)]
        effects, logged = effects_of(store, commands, is_one_frame=False), rnd.randrange(5)
        store.apply_effects(None, commands[:logged], effects[:logged], AT)
    assert sorted(executor.loads) == ["shelf", "shelves/"]


def test_a_deletion_needs_no_copy_and_outdates_one_that_has_the_object():
    store = new_store()
    executor = OnCopy(store)
    execute(store, [request("shelf", "add", "top")])
    execute(store, [addressed("shelves/", DELETE)])
    assert (executor.loads, executor.feed.is_outdated) == (["shelf"], False)
    execute(store, [addressed("shelf", DELETE)])
    assert executor.feed.is_outdated
