"""Options that are given several times. Lists accumulate. Other options keep their last value, with a warning."""

from collections import Counter
from collections.abc import Sequence

import click

from paxos_rsm.cli.output import warn


def options_in(ctx: click.Context, args: Sequence[str]) -> list[click.Option]:
    """Returns each occurrence of an option with a value, for the command of ``ctx``. Raises UsageError."""
    _, _, order = ctx.command.make_parser(ctx).parse_args(list(args))
    return [each for each in order if isinstance(each, click.Option) and not each.is_flag]


def warn_of_dropped_values(ctx: click.Context, args: Sequence[str]) -> None:
    """Names the repeated options that take one value. Values are not shown, because they may be passwords."""
    for option, count in Counter(options_in(ctx, args)).items():
        if count > 1 and not option.multiple and not ctx.resilient_parsing:
            flag = max(option.opts, key=len)
            warn(f"{flag} is given {count} times; only the last value counts")
