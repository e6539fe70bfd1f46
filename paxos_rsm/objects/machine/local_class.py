"""Decides whether the class that this server has loaded may run a logged form, and by which rules."""

from collections.abc import Collection

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.internal import NO_VERSION
from paxos_rsm.objects.definition import Definition
from paxos_rsm.objects.machine.forms import Form, class_form
from paxos_rsm.objects.machine.last_run import LastRun
from paxos_rsm.objects.machine.logged_form import LoggedForm
from paxos_rsm.objects.machine.rules import MANUAL, ObjectRules


class LocalClass:
    """The version of a replicated class that this server has loaded, which may differ from the logged form.

    Every form from the log or a snapshot passes through :meth:`accept`, so a server stops rather than silently dropping
    stored data. Nothing here is replicated.
    """

    def __init__(self, definition: Definition) -> None:
        self.definition = definition
        self.name = definition.name
        self.form = class_form(definition)
        """The form that this server proposes."""
        self.last_run = LastRun()
        """``server/bootstrap/object_code.py`` sets this at startup."""

    def rules_for(self, version: int, form: Form | None) -> ObjectRules:
        """Returns the rules for running this class under a logged ``form``: the current rules, or those for old logs.

        The oldest logs have only a ``version``, and a new object has neither. Raises MachineFailed if the class does
        not fit.
        """
        if ObjectRules.apply_to(form, self.name) if form else version == NO_VERSION:
            return ObjectRules(self.definition, form)
        from paxos_rsm.objects.machine.replay.old_rules import OldRules

        return OldRules(self.definition, form, version, self.last_run)

    def accept(self, version: int, form: Form | None, number: int) -> LoggedForm:
        """Accepts a form or version from the log. Raises MachineFailed if this class does not fit."""
        rules = self.rules_for(version, form)
        self.check_lacking(rules.lacking)
        return LoggedForm(rules, version, number, is_current=form == self.form.content)

    def check_lacking(self, names: Collection[str]) -> None:
        """Raises MachineFailed unless the stored attributes or fields ``names``, which the class lacks, are Retired."""
        if lost := sorted(set(names) - self.definition.retired):
            raise MachineFailed(
                f"the stored {self.name} has {', '.join(lost)}, which this class lacks. To drop the data, declare "
                f"Retired({', '.join(map(repr, lost))}) in the class. To rename it, start the earlier class, dump the "
                f"object, and load it again {MANUAL}"
            )
