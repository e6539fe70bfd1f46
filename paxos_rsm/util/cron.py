"""The times of a cron expression."""

from contextlib import suppress
from datetime import UTC, datetime, timezone, tzinfo
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from paxos_rsm.errors import InvalidArgument

ALIASES = {"@hourly": "0 * * * *", "@daily": "0 0 * * *", "@weekly": "0 0 * * 0", "@monthly": "0 0 1 * *"}
ALIASES |= {"@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *", "@midnight": "0 0 * * *"}
HINT = "Give five fields without the command, or six with the seconds first"


class CronTimes:
    """An expression in a time zone. Creating it raises InvalidArgument if either is wrong."""

    def __init__(self, expression: str, tz: object) -> None:
        self.zone = _zone(tz)
        fields = ALIASES.get(text := str(expression).strip().lower(), text).split()
        # cronsim applies Debian's rules for daylight saving time only to five fields, so the seconds are added later.
        seconds = fields.pop(0) if len(fields) == 6 else "0"
        self._minutes = " ".join(fields)
        try:
            # Parses the seconds field as if it were minutes, which have the same range.
            self._seconds = sorted(CronSim(f"{seconds} * * * *", datetime.min).minutes)
            self.after_s(0)  # raises if the expression is invalid or never matches
        except (CronSimError, StopIteration) as error:
            why = f"{error}. {HINT}" if str(error) else "It never matches"
            raise InvalidArgument(f"{expression!r} is not a valid cron expression: {why}") from None
        self.text = f"{seconds} {self._minutes} {self.zone}"
        """Six fields and the zone. It is stored, so it is permanent."""

    def after_s(self, now_s: int) -> int:
        """Returns the first scheduled time after ``now_s``. In a repeated hour, cronsim may first yield past times."""
        minutes = CronSim(self._minutes, datetime.fromtimestamp(now_s - 60, self.zone))
        times = (int(minute.timestamp()) + second for minute in minutes for second in self._seconds)
        return next(at_s for at_s in times if at_s > now_s)


def _zone(tz: object) -> tzinfo:
    """Returns the time zone for ``tz``, which is a tzinfo or a name. Raises InvalidArgument if it is unknown.

    A pytz zone would give wrong offsets, so it is looked up again by its name.
    """
    if isinstance(tz, timezone | ZoneInfo):
        return tz
    with suppress(KeyError, ValueError, OSError):
        return UTC if str(tz).strip().upper() == "UTC" else ZoneInfo(str(tz).strip())
    raise InvalidArgument(f"tz={tz!r} is not a known time zone; give a name such as 'Europe/Berlin'")
