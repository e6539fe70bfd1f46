"""Bugs of barriers, groups, updates and views. Their programs in simulated worlds find them."""

from tests.campaigns.mutants.mutant import Mutant

SHARED_STATE = (
    Mutant(
        name="party-gives-up-after-it-has-counted",
        at="client.coordination.barrier:AsyncBarrier._give_up",
        old="return outcome.result()",
        new="return None",
        rule="a party that gave up does not count",
        why="a party reports a timeout although the barrier has opened for it in the last moment",
        program="barriers",
    ),
    Mutant(
        name="member-ignores-its-deleted-key",
        at="client.coordination.group:AsyncGroup._stay_registered",
        old="not self._registrations(own=True)",
        new="self._registrations(own=False) and not self._registrations(own=True)",
        rule="a member registers again",
        why="a member whose key is deleted stays out of the group as long as its lease lives",
        program="groups",
    ),
    Mutant(
        name="update-overwrites-after-a-conflict",
        at="client.coordination.update:Update._put_if_unchanged",
        old="[is_unchanged]",
        new="[] if self._conflicts and self._revision else [is_unchanged]",
        rule="no update is lost",
        why="the second attempt writes without a condition",
        program="updates",
    ),
    Mutant(
        name="view-keeps-keys-that-were-deleted-meanwhile",
        at="client.coordination.follower:Follower._read",
        old="dict[str, E]()",
        new="dict(self.entries)",
        rule="a view shows only states that the store had",
        why="after a compaction, a view adds the keys that it reads to its old ones",
        program="views",
    ),
)
