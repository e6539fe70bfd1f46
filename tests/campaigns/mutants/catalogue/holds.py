"""Bugs of locks, elections, semaphores and read-write locks."""

from tests.campaigns.mutants.mutant import Mutant

HOLDS = (
    Mutant(
        name="waiter-trusts-the-deletion-ahead",
        at="client.coordination.waiters:QueueWaiters._read",
        old="await queue.until_blocker_left(entry)",
        new="await queue.until_blocker_left(entry); wake(None)",
        rule="a lock has one holder",
        why="a waiter takes the lock when the waiter before it gives up",
        program="shared_locks",
    ),
    Mutant(
        name="short-queue-trusts-any-deletion",
        at="client.coordination.waiters:QueueWaiters._apply_deletions",
        old="self._front.pop(key, None)",
        new="self._front and self._front.popitem(last=False)",
        rule="a lock has one holder",
        why="a waiter takes the lock when another waiter gives up",
        program="shared_locks",
    ),
    Mutant(
        name="leader-ignores-its-key",
        at="client.coordination.hold_key:HoldKey._watch",
        old="return self.lose(error)",
        new="return",
        rule="a holder learns of its loss",
        why="a leader whose key was deleted goes on leading",
        program="candidacies",
    ),
    Mutant(
        name="semaphore-admits-one-more",
        at="store.locking.admission:Admission.admitted",
        old="islice(front, self.limit)",
        new="islice(front, self.limit + (self.limit > 1))",
        rule="a semaphore has at most its limit of holders",
        why="a semaphore admits one holder too many",
        program="semaphores",
    ),
    Mutant(
        name="writer-overlooks-readers",
        at="store.locking.admission:Admission._counted",
        old="self.reads and each.value.endswith(READING)",
        new="each.value.endswith(READING)",
        rule="a writer is alone",
        why="a writer waits only for other writers",
        program="read_write_locks",
    ),
)
