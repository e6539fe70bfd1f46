"""All planted bugs, one module for each topic.

Each must be found within 10,000 seeds. Most are found by the simulator; a few bugs of changing members by the fuzz of
the protocol's core (`tests/unit/paxos/fuzz.py`); bugs of services and of the client library by whole programs
(`tests/campaigns/worlds.py`). A bug that depends on PYTHONHASHSEED shows only between two processes, so both play each
seed and their traces are compared. A bug in something that is never simulated names the tests that find it.
The bugs in `services`, `client`, `commands` and `wire` measure `make test`: their tests must belong to it.

Some changes look like bugs and are not listed, because another part of the protocol prevents all harm:

- An acceptor that promises a lower ballot than it has promised before: it still refuses the lower ballot's Accepts.
- A reply to a poll of an earlier leadership that counts for the present one: a process never uses the number of a poll
  twice.
- A vote for another entry in a slot that is known to be decided: the quorum that decided it refuses the ballot.
- A watermark of an older ballot that is kept for a newer one: the newer ballot proposes the same entries below it.
- A leader or candidate that ignores Nacks: it gives up when its first decision takes too long, and its next ballot is
  higher than its own promise anyway.
- Accepts that are never sent again: the same time-out replaces the leader. `lost-accepts-stay-lost` removes the
  time-out, too.
- Waiting times between elections that grow without limit: a server that has lost a leader begins with a short time
  again.
- An Accepted of an older ballot that is counted for the present one: it does harm only if some members voted in both
  ballots and one slot has different values in them. Few seeds create that; `older-votes-counted-for-the-new-ballot` is
  the same mistake in another place, and is found.
- A frame that a server forgets after it has sent it: the client submits it again at another server.

Bugs of the storage thread are missing, too: the simulator has no threads. `make chaos` and unit tests cover it.
"""

from tests.campaigns.mutants.catalogue.access import ACCESS
from tests.campaigns.mutants.catalogue.bad_members import BAD_MEMBERS
from tests.campaigns.mutants.catalogue.client import CLIENT
from tests.campaigns.mutants.catalogue.commands import COMMANDS
from tests.campaigns.mutants.catalogue.copies import COPIES
from tests.campaigns.mutants.catalogue.declared_state import DECLARED_STATE
from tests.campaigns.mutants.catalogue.differences import DIFFERENCES
from tests.campaigns.mutants.catalogue.disk import DISK
from tests.campaigns.mutants.catalogue.effects import EFFECTS
from tests.campaigns.mutants.catalogue.forms import FORMS
from tests.campaigns.mutants.catalogue.founding import FOUNDING
from tests.campaigns.mutants.catalogue.holds import HOLDS
from tests.campaigns.mutants.catalogue.jumps import JUMPS
from tests.campaigns.mutants.catalogue.learning import LEARNING
from tests.campaigns.mutants.catalogue.leases import LEASES
from tests.campaigns.mutants.catalogue.lost_files import LOST_FILES
from tests.campaigns.mutants.catalogue.members import MEMBERS
from tests.campaigns.mutants.catalogue.old_logs import OLD_LOGS
from tests.campaigns.mutants.catalogue.processes import PROCESSES
from tests.campaigns.mutants.catalogue.programs import PROGRAMS
from tests.campaigns.mutants.catalogue.promises import PROMISES
from tests.campaigns.mutants.catalogue.raw_code import RAW_CODE
from tests.campaigns.mutants.catalogue.read_ways import READ_WAYS
from tests.campaigns.mutants.catalogue.reads import READS
from tests.campaigns.mutants.catalogue.regressions import REGRESSIONS
from tests.campaigns.mutants.catalogue.replays import REPLAYS
from tests.campaigns.mutants.catalogue.runners import RUNNERS
from tests.campaigns.mutants.catalogue.services import SERVICES
from tests.campaigns.mutants.catalogue.sessions import SESSIONS
from tests.campaigns.mutants.catalogue.shared_state import SHARED_STATE
from tests.campaigns.mutants.catalogue.snapshots import SNAPSHOTS
from tests.campaigns.mutants.catalogue.states import STATES
from tests.campaigns.mutants.catalogue.store import STORE
from tests.campaigns.mutants.catalogue.tasks import TASKS
from tests.campaigns.mutants.catalogue.undos import UNDOS
from tests.campaigns.mutants.catalogue.upgrades import UPGRADES
from tests.campaigns.mutants.catalogue.values import VALUES
from tests.campaigns.mutants.catalogue.wire import WIRE

MUTANTS = (
    *PROMISES,
    *VALUES,
    *LEARNING,
    *READS,
    *READ_WAYS,
    *SESSIONS,
    *STORE,
    *LEASES,
    *HOLDS,
    *DISK,
    *COPIES,
    *LOST_FILES,
    *SNAPSHOTS,
    *STATES,
    *DIFFERENCES,
    *REPLAYS,
    *UNDOS,
    *TASKS,
    *JUMPS,
    *MEMBERS,
    *BAD_MEMBERS,
    *RAW_CODE,
    *FOUNDING,
    *PROGRAMS,
    *RUNNERS,
    *ACCESS,
    *SHARED_STATE,
    *EFFECTS,
    *FORMS,
    *PROCESSES,
    *OLD_LOGS,
    *REGRESSIONS,
    *UPGRADES,
    *SERVICES,
    *DECLARED_STATE,
    *CLIENT,
    *COMMANDS,
    *WIRE,
)
