"""The clients of ``journal`` keep writing while an operator deploys changed programs and versions by rolling restarts.

The operator is sometimes hasty, stalls beyond the timeout of the pause, kills members, goes back, or changes to a
later release halfway. The model checks that code executes only the entries of its own terms.
"""

import asyncio
import logging
import re
from contextlib import suppress

from paxos_rsm.errors import ClientError
from paxos_rsm.machines.upgrade import PauseStep, ServicePhase
from tests.campaigns.programs.journal import finish, start_users
from tests.campaigns.programs.journal_operator import OLD_ENTRY, JournalOperator
from tests.campaigns.programs.journal_service import (
    DECLARED_RELEASES,
    EDIT,
    FIRST,
    INCOMPATIBLE,
    LAST,
    OTHER_EDIT,
    RELEASES,
    JournalModel,
)

PAUSE_TIMEOUTS_MS = (1000, 2000, 5000, 60_000)
PATIENCE_S = (0, 1, 10, 10, 10)
"""Seconds for which the operator waits until a restarted member is ready."""
STALLS_S = (0, 0, 0, 0.3, 6)
STUCK_S = 25
"""Seconds without faults after which the operator takes the way out. Blocked members have warned several times."""


class LogWatch(logging.Handler):
    """Notes the situations that only the members' logs show."""

    def __init__(self, operator):
        super().__init__()
        self._operator = operator

    def emit(self, record):
        message = record.getMessage()
        for step in PauseStep:
            if message.endswith(step.value):
                self._operator.reached(f"the step {step.name}")
        if OLD_ENTRY in message:
            self._operator.reached("a warning without a leader")
            self._operator.needed_versions.add(
                int(re.search(r"oldest_compatible_version = (\d+)", message)[1])
            )


class RolloutOperator(JournalOperator):
    """Deploys as docs/services/change.md says. Only members that no member can lead may stop by themselves."""

    def __init__(self, world, model):
        draw = world.random
        super().__init__(
            world,
            model,
            draw.choice([RELEASES, DECLARED_RELEASES]),
            size=draw.choice([3, 3, 3, 5]),
            pause_timeout_ms=draw.choice(PAUSE_TIMEOUTS_MS),
        )
        self.needed_versions = set()
        """The versions for which blocked members have asked in this deployment."""
        self._was_blocked = set()
        if len(self.members) == 5:
            self.reached("five members")

    def judge(self, member):
        detail = f"{member.name} stopped: {member.refusal}"
        self.model.require(OLD_ENTRY in member.refusal, "a member never fails", detail)
        self.reached("a refusal")

    # ---- observing -----------------------------------------------------------------------------------------

    def _look(self):
        super()._look()
        for member in self.members:
            start = (member.name, member.starts)
            if member.phase is ServicePhase.BLOCKED:
                self._was_blocked.add(start)
            elif member.phase is ServicePhase.PREPARED and start in self._was_blocked:
                self.reached("a snapshot for a blocked member")
        if len({member.release for member in self.members if member.replica}) == 3:
            self.reached("three releases at once")

    # ---- deploying -----------------------------------------------------------------------------------------

    async def add_learner(self):
        await self.cluster.wait_for_leader(200)
        async with self.cluster.client(timeout_s=60) as client:
            member_add = client.member_add
            client.member_add = lambda url: member_add(url, learner=True)
            with suppress(ClientError):  # the leader may refuse it while a member is down
                await self.cluster.add(client)
                self.reached("a learner")

    async def deploy(self, release, abandoned=None):
        """Upgrades all members. ``abandoned`` is a release that first reaches only some of them."""
        draw, earlier = self.world.random, self.newest_release
        self.needed_versions.clear()
        if abandoned:
            await self._restart_in_turn(self._all_but_some(), abandoned)
        elif draw.random() < 0.3:
            some = self._all_but_some()
            await self._restart_in_turn(some, release)
            await self._restart_in_turn(some, earlier)
            self.reached("going back")
        if draw.random() < 0.15:
            await self._replace_all_under_load(release)
        else:
            await self._restart_in_turn(self._shuffled(), release)
        await self._await_release(release, earlier)
        self.newest_release = release

    async def restart_with_abandoned_code(self, release):
        """One host still has a release that the cluster has left, until the operator notices."""
        member = self.world.random.choice(self.members)
        await self._restart_in_turn([member], release)
        await self._restart_in_turn([member], self.newest_release)
        await self.until(lambda: self.all_follow(self.newest_release), "the member returns")
        self.reached("a member with abandoned code")

    async def deploy_edits(self):
        draw = self.world.random
        await self.deploy(EDIT, abandoned=draw.choice([None, OTHER_EDIT]))
        if draw.random() < 0.5:
            await self.deploy(FIRST)
            self.reached("going back after the new code has begun")
            await self.restart_with_abandoned_code(EDIT)

    def _all_but_some(self):
        """Leaves a member out, so that no release can begin."""
        return self._shuffled()[self.world.random.randint(1, len(self.members) - 1) :]

    async def _restart_in_turn(self, members, release):
        draw = self.world.random
        for member in members:
            await self._end(member, kills=draw.random() < 0.2)
            member.start(release)
            await self._wait_at_most(draw.choice(PATIENCE_S), lambda member=member: is_ready(member))
            await self.world.sleep(draw.choice(STALLS_S))

    async def _replace_all_under_load(self, release):
        await asyncio.gather(*(self._end(member, kills=True) for member in self.members))
        for member in self.members:
            member.start(release)

    async def _end(self, member, *, kills):
        if kills:
            member.kill()
        await member.stop()

    async def _wait_at_most(self, seconds, condition):
        deadline_s = self.world.now + seconds
        await self.until(lambda: condition() or self.world.now >= deadline_s, "the time passes")
        return condition()

    async def _await_release(self, release, earlier):
        """Waits until all members follow the release. Takes the way out if blocked members ask for it."""

        def has_begun():
            return self.has_begun(release)

        def has_stopped():
            return any(each.refusal for each in self.members)

        await self._wait_at_most(STUCK_S, lambda: has_begun() or has_stopped())
        if not has_begun():
            await self.heal()
            await self._wait_at_most(STUCK_S, lambda: has_begun() or has_stopped())
        if not has_begun():
            self.model.require(self.needed_versions, "an upgrade finishes, or says why not", release)
            self.model.require(
                self.needed_versions <= {self.version_of(earlier)},
                "the way out names the log's version",
                earlier,
            )
            await self._take_way_out(release, earlier)
        while not self.all_follow(release):
            await self.until(lambda: self.all_follow(release) or has_stopped(), "the new release begins")
            for member in self.members:
                if member.refusal:
                    member.start(release)

    async def _take_way_out(self, release, earlier):
        """Lets one voter finish the log with the earlier code."""
        self.reached("the way out")
        await asyncio.gather(*(each.stop() for each in self.members))
        if self.has_begun(release):
            voter = None  # the release has begun just in time
        else:
            voter = self.members[0]
        for member in self.members:
            member.start(earlier if member is voter else release)
        if voter is not None:
            await self.until(lambda: is_ready(voter), "the earlier code finishes the log")
            await self._wait_at_most(STUCK_S, lambda: all(map(is_ready, self.members)))
            await voter.stop()
            voter.start(release)


def is_ready(member):
    return member.phase not in (None, ServicePhase.BLOCKED) and member.replica.reads.has_caught_up


async def rollout(world, work_s):
    model, draw = JournalModel(world.fail), world.random
    operator = RolloutOperator(world, model)
    logging.getLogger("paxos_rsm.services.upgrade").addHandler(LogWatch(operator))
    users = start_users(operator)

    async def heal_later():
        await world.sleep(4 * work_s)
        await operator.heal()

    healing = asyncio.create_task(heal_later())
    async with operator.watching():
        await operator.until(lambda: model.acknowledged and operator.all_follow(FIRST), "the service starts")
        if draw.random() < 0.25:
            await operator.add_learner()
        await world.sleep(work_s / 6)
        if draw.random() < 0.5:
            await operator.deploy_edits()
            if draw.random() < 0.3:
                await operator.deploy(INCOMPATIBLE)
        elif draw.random() < 0.3:
            await operator.deploy(LAST, abandoned=INCOMPATIBLE)
        else:
            await operator.deploy(INCOMPATIBLE)
            await world.sleep(work_s / 6)
            if draw.random() < 0.5:
                await operator.deploy(LAST)
        await world.sleep(work_s / 6)
        healing.cancel()
        await operator.heal()
        await finish(operator, users)
