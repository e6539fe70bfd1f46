"""Sends the same random operations to a real etcd and to our cluster. All fields of the answers must be equal.

The simple model of tests/campaigns/model answers, too. This shows that it follows etcd's rules. All three begin at
the same revision. Each example begins by deleting all keys and leases.

``ETCD_EXAMPLES=1000`` plays that number of examples, and ``HYPOTHESIS_PROFILE=explore`` draws new ones. Failures are
not shrunk: the message has the operation that was answered differently, and both answers.
"""

import os
from collections.abc import Callable

from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from paxos_rsm.store.machine.types import Command
from tests.campaigns.model.commands import (
    COMPACTIONS,
    DELETES,
    KEEP_ALIVES,
    PLAIN_PUTS,
    PUTS,
    RANGES,
    REVOKES,
    TXNS,
    placed,
    weighted,
)
from tests.etcd.lock_step import LONG_GRANTS, LockStep
from tests.etcd.stores import Store

EXAMPLES = int(os.environ.get("ETCD_EXAMPLES", "60"))


COMMANDS = weighted(
    (4, PLAIN_PUTS),
    (3, PUTS),
    (1, DELETES),
    (5, RANGES),
    (5, TXNS),
    (1, COMPACTIONS),
    (1, LONG_GRANTS),
    (1, REVOKES),
    (1, KEEP_ALIVES),
)


def test_etcd_our_cluster_and_the_model_answer_random_commands_alike(
    both: tuple[Store, Store], tell: Callable[[str], None]
) -> None:
    """``LockStep`` has the assertions."""
    step = LockStep(*both)

    @settings(
        max_examples=EXAMPLES,
        phases=[Phase.explicit, Phase.generate],
        database=None,
        report_multiple_bugs=False,
    )
    @given(st.lists(COMMANDS, min_size=15, max_size=40))
    def play(commands: list[Command]) -> None:
        step.begin()
        for command in commands:
            step.execute(placed(command, step.model.revision))
        step.compare_leases()

    play()
    tell(f"etcd: {step.calls:,} random calls answered alike, up to revision {step.model.revision:,}")
