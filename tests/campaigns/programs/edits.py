"""An operator deploys changed programs in the situations that random faults rarely create.

Every seed plays all scenes, without other faults. So no member may stop by itself, and no scene needs a way out.

The scenes are:

- The last member to get the new code has missed commands.
- A member is killed as new terms begin, and returns with the earlier code.
- An offer of terms is decided late, both outside and inside a pause. A resume is decided late too, and a pause shares
  its slot with commands.
- All members stop under load on a slow network, or an idle leader loses its quorum just before a deadline.
- A migration gives another result on one host, and again after a restart.
"""

import asyncio

from paxos_rsm.machines.base import VERSION, NewForm
from paxos_rsm.machines.pausing import logged_terms_of
from paxos_rsm.machines.upgrade import Event, ServicePhase, Switch
from paxos_rsm.slot_log.codec.frames import frames_in, timeouts_frame
from paxos_rsm.testing.world.servers import CLIENT_PORT
from paxos_rsm.v1.servicer_pb2 import ServiceTerms
from tests.campaigns.programs.journal import finish, idle_client, start_users
from tests.campaigns.programs.journal_operator import WAIT_S, JournalOperator
from tests.campaigns.programs.journal_service import (
    DECLARED_RELEASES,
    EDIT,
    FIRST,
    HOST_SETTINGS,
    INCOMPATIBLE,
    OTHER_EDIT,
    JournalModel,
)

PAUSE_TIMEOUT_MS = 2000
LINGER_S = 1
"""Seconds for which a situation lasts, so that the members can do something wrong in it."""
REMIND_MS = 1000
SLOW_DELAY_S = 0.04


class EditOperator(JournalOperator):
    def __init__(self, world, model):
        super().__init__(world, model, DECLARED_RELEASES, pause_timeout_ms=PAUSE_TIMEOUT_MS)
        self._scanned_slot = 0
        self._is_log_paused = False

    def judge(self, member):
        self.model.require(False, "changed code needs no operator", f"{member.name}: {member.refusal}")

    def _look(self):
        super()._look()
        for member in self.members:
            if member.replica:
                self._scan(member.replica.node, logged_terms_of(member.service))

    def _scan(self, node, terms):
        """Reads the decided slots that no member has shown yet."""
        for slot in range(max(self._scanned_slot, node.compacted_through) + 1, node.decided_through + 1):
            self._scanned_slot = slot
            frames = list(frames_in(node.entry_at(slot)))
            entries = [entry for frame in frames for entry in terms.entries_in(frame.timeouts)]
            for switch in (each for each in entries if isinstance(each, Switch)):
                if switch.event is Event.RESUME and not self._is_log_paused:
                    self.reached("a late switch")
                self._is_log_paused = switch.event is Event.PAUSE
                if self._is_log_paused and any(frame.commands for frame in frames):
                    self.reached("a pause that shares a slot with commands")

    # ---- steps ---------------------------------------------------------------------------------------------

    async def _by_role(self):
        """Returns the leader, and then the others."""
        await self.until(self.all_have_leader, "a member leads")
        return sorted(self._shuffled(), key=lambda each: not each.replica.node.leadership)

    async def _restart(self, member, release):
        await member.stop()
        member.start(release)

    async def _restart_in_turn(self, members, release):
        for member in members:
            await self._restart(member, release)
            await self.until(lambda member=member: member.replica, f"{member.name} returns")

    async def _await_phase(self, member, phase):
        await self.until(lambda: member.phase is phase, f"{member.name} reaches {phase.name}")

    async def _await_write(self):
        count = self.model.acknowledged
        await self.until(lambda: self.model.acknowledged > count, "the service takes writes")

    async def await_service(self, release):
        await self.until(lambda: self.all_follow(release), "the new code begins")
        self.newest_release = release
        await self._await_write()

    async def _kill_at_beginning(self):
        """Kills the first member that follows the next terms, before it has a snapshot under them. Returns it."""
        terms = self.model.terms
        terms.have_changed.clear()
        await asyncio.wait_for(terms.have_changed.wait(), WAIT_S)
        victim = next(each for each in self.members if logged_terms_of(each.service).name == terms.latest)
        victim.kill()
        return victim

    def _latest_offer(self):
        """Reads all logs, because one member may not have learned the slot yet, and another may have compacted it."""
        nodes = [each.replica.node for each in self.members]
        holders = {
            slot: node
            for node in nodes
            for slot in range(node.compacted_through + 1, node.decided_through + 1)
        }
        for slot, node in sorted(holders.items(), reverse=True):
            for frame in frames_in(node.entry_at(slot)):
                for timeout in frame.timeouts:
                    if isinstance(timeout, NewForm) and ServiceTerms.FromString(timeout.form).program:
                        return timeout
        raise AssertionError("the log has no terms")

    async def _decide_late(self, timeout):
        """Logs an offer or a switch, as when a new leader finds it among the votes of an earlier one."""
        leader, *_ = await self._by_role()
        leader.call(leader.replica.policy.propose, [timeouts_frame([timeout])])
        await self.world.sleep(LINGER_S / 2)

    # ---- scenes --------------------------------------------------------------------------------------------

    async def deploy_with_stale_member(self, release):
        """The last member to get the code has missed commands. Returns the offer with which the code has begun."""
        stale, *others = self._shuffled()
        await stale.stop()
        await self._await_write()
        await self._await_write()
        await self._restart_in_turn(others, release)
        await self.world.sleep(LINGER_S)
        stale.start(release)
        await self.until(lambda: self.has_begun(release) and stale.replica, "the new code begins")
        offer = self._latest_offer()
        await self.await_service(release)
        return offer

    async def go_back(self, release):
        """One member is killed as the terms begin, and returns with the code that they have replaced."""
        abandoned, (last, *others) = self.newest_release, self._shuffled()
        await self._restart_in_turn(others, release)
        await self._restart(last, release)
        victim = await self._kill_at_beginning()
        await self._await_write()
        victim.start(abandoned)
        await self._await_phase(victim, ServicePhase.PREPARED)
        await self._restart(victim, release)
        await self.await_service(release)

    async def log_late_offers(self, offer, release):
        """Neither of two offers of the abandoned ``release`` may count."""
        terms = ServiceTerms.FromString(offer.form)
        terms.serial = self.model.terms.latest.serial + 1
        await self._decide_late(NewForm(VERSION, offer.armed, terms.SerializeToString()))
        phases = {each.phase for each in self.members}
        self.model.require(phases == {ServicePhase.SERVING}, "a program changes only in a pause", phases)

        leader, follower, _ = await self._by_role()
        await self._decide_late(logged_terms_of(leader.service).resuming_timeout())
        await follower.stop()
        leader.call(leader.replica.node.hold_frames, True)  # so the pause shares its slot with commands
        follower.start(release)
        await self.world.sleep(LINGER_S / 2)
        leader.call(leader.replica.node.hold_frames, False)
        await self._await_phase(follower, ServicePhase.PREPARED)
        await self._decide_late(offer)
        await self._restart(follower, self.newest_release)
        await self.await_service(self.newest_release)

    async def stop_under_load(self, release):
        """The leader stops last, so its clients' commands find no quorum. A pause takes longer than a snapshot."""
        leader, *followers = await self._by_role()
        network = self.world.network
        delay_s, network.delay_s = network.delay_s, SLOW_DELAY_S
        await asyncio.gather(*(each.stop() for each in followers))
        network.delay_s = delay_s
        await self.world.sleep(LINGER_S)
        await leader.stop()
        await self._start_after_full_stop([leader, *followers], release)

    async def lose_idle_quorum(self, user, release):
        """The followers crash, so nothing pauses. The leader must log neither a deadline nor a keepalive's time."""
        await self._stop_writers()
        leader, *followers = await self._by_role()
        async with idle_client(user, leader.endpoint(CLIENT_PORT), REMIND_MS):
            await self.until(
                lambda: leader.time_ms() + REMIND_MS / 2 >= self.model.next_due_ms, "time passes"
            )
            for member in followers:
                member.kill()
            await self.world.sleep(LINGER_S)
            await leader.stop()
        self.may_write = True
        await self._start_after_full_stop([leader, *followers], release)

    async def _start_after_full_stop(self, members, release):
        """The first ones elect a leader, which has clients but cannot begin the new code yet."""
        *others, last = members
        for member in others:
            member.start(release)
        await self.world.sleep(3 * LINGER_S)
        last.start(release)
        await self.await_service(release)

    async def migrate_differently(self, release):
        """The migration reads a setting. It differs first on one host, and then on one after a restart."""
        odd = self.world.random.choice(self.members)
        HOST_SETTINGS[odd.name] = "odd"
        await self._restart_in_turn(self._shuffled(), release)
        await self.world.sleep(LINGER_S)
        await odd.stop()
        del HOST_SETTINGS[odd.name]
        odd.start(release)
        victim = await self._kill_at_beginning()
        await self._await_write()
        HOST_SETTINGS[victim.name] = "changed"
        victim.start(release)
        await self.await_service(release)
        del HOST_SETTINGS[victim.name]


async def edits(world, work_s):
    """The scenes take as long as they need."""
    operator = EditOperator(world, JournalModel(world.fail))
    await operator.heal()
    users = start_users(operator)
    async with operator.watching():
        await operator.await_service(FIRST)
        offer = await operator.deploy_with_stale_member(EDIT)
        await operator.go_back(FIRST)
        await operator.log_late_offers(offer, EDIT)
        await operator.stop_under_load(OTHER_EDIT)
        await operator.lose_idle_quorum(users[0], EDIT)
        await operator.migrate_differently(INCOMPATIBLE)
        await finish(operator, users)
