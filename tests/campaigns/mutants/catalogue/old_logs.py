"""Bugs that remove a rule on which the logs of earlier releases depend."""

from functools import partial

from tests.campaigns.mutants.mutant import Mutant

Removed = partial(
    Mutant,
    rule="the log of an earlier release replays to the same state and results",
    tests=("tests/integration/old_engines/test_older_objects.py",),
)

OLD_LOGS = (
    Removed(
        name="replay-keeps-cached-properties",
        at="objects.machine.caches:Caches.clear",
        old="del state[name]",
        new="pass",
        why="a replayed command reads the cached_property of an earlier one",
    ),
    Removed(
        name="replay-keeps-cached-functions",
        at="objects.machine.caches:Caches.clear",
        old="function.cache_clear()",
        new="pass",
        why="a replayed command reads the lru_cache of an earlier one",
    ),
    Removed(
        name="replay-keeps-caches-of-values",
        at="objects.state.value_caches:_note",
        old="filled.append((value, name))",
        new="pass",
        why="a replayed command reads the cached_property that an earlier one filled in a value",
    ),
    Removed(
        name="replay-misses-helpers",
        at="objects.machine.replay.used_code:UsedCode.of",
        old="more += [each.__globals__.get(name) for name in sorted(used)]",
        new="pass",
        why="the replay does not find the cache of a helper function",
    ),
    Removed(
        name="replay-catches-the-end-of-the-stack",
        at="objects.machine.replay.nondeterministic_exceptions:catches_accidents",
        old="not any(code.co_exceptiontable for code in codes)",
        new="True",
        why="a replayed command catches a RecursionError that it did not get at first",
    ),
    Removed(
        name="replay-does-not-repeat-deep-calls",
        at="objects.machine.replay.nondeterministic_exceptions:may_be_accident",
        old="isinstance(each, RecursionError)",
        new="False",
        why="a deep command that succeeded fails in the replay",
    ),
    Removed(
        name="replay-has-no-depth-limit",
        at="objects.machine.replay.depth:counted",
        old="depth > CALLS_MAX",
        new="False",
        why="a command that was too deep succeeds in the replay",
    ),
    Removed(
        name="replay-shares-the-decimal-context",
        at="objects.machine.decimals:with_context",
        old="return run_with_context",
        new="return run",
        why="a replayed command calculates with the precision of an earlier one",
    ),
    Removed(
        name="replay-uses-new-constants",
        at="objects.state.constants:_Constant.__get__",
        old="_LOGGED.get({}).get(self._key, self._value)",
        new="self._value",
        why="the replay uses the present value of a class constant",
    ),
    Removed(
        name="replay-runs-skipped-decorators",
        at="objects.machine.replay.determinism:leave_out_differences",
        old="method.decorated = None",
        new="pass",
        why="the replay runs a decorator that the release skipped",
    ),
    Removed(
        name="replay-runs-refused-setters",
        at="objects.machine.replay.determinism:leave_out_differences",
        old="differs([each.fset, each.fdel])",
        new="False",
        why="the replay runs a setter that the release refused",
    ),
)
