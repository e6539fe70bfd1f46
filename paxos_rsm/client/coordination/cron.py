"""``run_cron``: a timetable whose intervals begin at the times of a cron expression.

The key NAME/cron records when each of the last two schedules took effect, so that no earlier run counts as missed. Each
line has that time, the expression and the time zone: ``1766750400 0 30 2 * * * UTC``.
"""

import re
from bisect import bisect
from datetime import datetime

from paxos_rsm.client.coordination.intervals import ScheduledRun, Timetable, clock_ms, log
from paxos_rsm.client.kv.commands import to_bytes
from paxos_rsm.client.kv.txn import Op
from paxos_rsm.client.methods.store_methods import StoreMethods
from paxos_rsm.client.types import StrOrBytes
from paxos_rsm.errors import InvalidArgument
from paxos_rsm.store.locking.queue_entries import shown
from paxos_rsm.util.arguments import is_seconds
from paxos_rsm.util.cron import CronTimes


class CronTimetable(Timetable):
    """A timetable that follows a cron expression in the time zone ``tz``.

    It skips runs that are at least ``max_delay_s`` late, and runs from before the schedule took effect.
    """

    def __init__(
        self,
        client: StoreMethods,
        name: StrOrBytes,
        expression: str,
        tz: object,
        max_delay_s: float,
        repeat: bool,
    ) -> None:
        super().__init__(client, name, interval_s=1, repeat=repeat)
        if not is_seconds(max_delay_s) or max_delay_s < 0:
            raise InvalidArgument(f"max_delay_s={max_delay_s!r} is not a time of at least 0 seconds")
        self._max_delay_s = max(max_delay_s, 1)  # even a punctual run begins slightly late
        name = to_bytes(name)
        self._name = shown(name)
        times = CronTimes(expression, tz)
        self._zone, self._after_s = times.zone, times.after_s
        self._cron_key = name + b"/cron"
        self._schedule = times.text.encode()
        self._since_ms = self._current_ms = self._next_ms = 0

    def interval_at(self, now_ms: int) -> tuple[int, int]:
        """Returns the last scheduled time up to ``now_ms``, and the next one. Caches the pair."""
        if not self._current_ms <= now_ms < self._next_ms:
            now_s = now_ms // 1000  # cronsim's reverse order misses times in a repeated hour, so search
            self._current_ms = bisect(range(now_s), now_s, key=self._after_s) * 1000
            self._next_ms = self._after_s(now_s) * 1000
        return self._current_ms, self._next_ms

    async def next_run(self, timeout_s: float | None = None) -> tuple[ScheduledRun | None, int]:
        """Like :meth:`Timetable.next_run`, but runs from before this schedule took effect are never due.

        The first call reads that time from NAME/cron, or records the current time there if the schedule is new.
        """
        now_s = await clock_ms(self._client) // 1000
        if not 0 < self._since_ms // 1000 <= now_s:  # a start in the future comes from a wrong clock
            found = await self._client.api.get(self._cron_key, timeout_s=timeout_s)
            starts = {text: int(at) for at, text in re.findall(rb"(?m)^(\d+) (.+)", found.value or b"")}
            last_s = (await self._read_last_run(timeout_s)).at_ms // 1000
            if starts.get(self._schedule, now_s) < last_s <= now_s and self._after_s(last_s - 1) != last_s:
                del starts[self._schedule]  # another schedule has run since, so this one starts again
            if starts.get(self._schedule, now_s + 1) > now_s:  # keeps the other version of a deployment
                lines = [b"%d %s" % (at, text) for text, at in (starts | {self._schedule: now_s}).items()]
                await self._client.api.txn([], [Op.put(self._cron_key, b"\n".join(lines[-2:]))])
            self._since_ms = min(starts.get(self._schedule, now_s), now_s) * 1000
        return await super().next_run(timeout_s)

    def _may_begin(self, at_ms: int, now_ms: int) -> bool:
        """Whether the run scheduled for ``at_ms`` may begin now.

        It must lie after the start of the schedule, and be less than ``max_delay_s`` late. For a run that is too late,
        the method logs a warning and moves the start past it, so that it warns only once.
        """
        self._since_ms = min(self._since_ms, now_ms)  # the clock may have been wrong
        if at_ms > self._since_ms and (late_s := (now_ms - at_ms) / 1000) >= self._max_delay_s:
            at = datetime.fromtimestamp(at_ms // 1000, self._zone)
            log.warning("skipping the run of %s at %s, %d s late; see max_delay_s", self._name, at, late_s)
            self._since_ms = at_ms
        return at_ms > self._since_ms
