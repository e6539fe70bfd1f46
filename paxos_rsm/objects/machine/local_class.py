"""Decides whether the class that this server has loaded may run a logged form, and by which rules."""

import logging
from collections.abc import Callable, Collection

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.internal import NO_VERSION
from paxos_rsm.objects.definition import Definition
from paxos_rsm.objects.machine.forms import ClassForm, Form, class_form
from paxos_rsm.objects.machine.logged_form import LoggedForm
from paxos_rsm.objects.machine.rules import MANUAL, ObjectRules

log = logging.getLogger(__name__)


class LocalClass:
    """The version of a replicated class that this server has loaded, which may differ from the logged form.

    Every form from the log or a snapshot passes through :meth:`accept`, so a server stops rather than silently dropping
    stored data. Nothing here is replicated. ``server/bootstrap/object_code.py`` sets the options at startup.
    """

    def __init__(self, definition: Definition) -> None:
        self.definition = definition
        self.name = definition.name
        self.form = class_form(definition)
        """The form that this server proposes."""
        self.accepts_changes = False
        """Whether changed commands may replay a log of an earlier release."""
        self.may_drop_data = False
        """Whether stored attributes and fields that the class lacks are dropped with a warning, as in development."""
        self.changed: Callable[[], str] = str
        """For old logs without a form: returns why this class cannot replay them, or an empty string."""
        self.withheld: Collection[str] = ()
        """New commands of this class. They are refused while the log does not say the form: others may lack them."""

    def earlier_forms(self) -> list[ClassForm]:
        """Returns the forms that earlier releases compute for this class, oldest first."""
        from paxos_rsm.objects.replay.old_rules import earlier_forms

        return earlier_forms(self.definition)

    def rules_for(self, version: int, form: Form | None) -> ObjectRules:
        """Returns the rules for running this class under a logged ``form``: the current rules, or those for old logs.

        The oldest logs have only a ``version``, and a new object has neither. Raises MachineFailed if the class does
        not fit.
        """
        if ObjectRules.apply_to(form, self.name) if form else version == NO_VERSION:
            return ObjectRules(self.definition, form)
        if form is None and version > self.definition.version:
            raise MachineFailed(
                f"the cluster uses version {version} of {self.name}, and this server has version "
                f"{self.definition.version}; install the newer code on it"
            )
        if form is None and version != NO_VERSION and (changed := self.changed()):
            raise MachineFailed(changed)
        from paxos_rsm.objects.replay.old_rules import OldRules

        return OldRules(self.definition, form, version, self.withheld, self.accepts_changes)

    def accept(self, version: int, form: Form | None, number: int) -> LoggedForm:
        """Accepts a form or version from the log. Raises MachineFailed if this class does not fit."""
        rules = self.rules_for(version, form)
        self.check_lacking(rules.lacking)
        logged = LoggedForm(rules, version, number, is_current=form == self.form.content)
        self.accepts_changes &= not logged.is_current
        return logged

    def check_lacking(self, names: Collection[str]) -> None:
        """Checks that the stored attributes or fields ``names``, which this class lacks, may be dropped.

        Raises MachineFailed unless they are declared as Retired. With ``may_drop_data``, it only logs a warning.
        """
        if lost := sorted(set(names) - self.definition.retired):
            problem = f"the stored {self.name} has {', '.join(lost)}, which this class lacks"
            if not self.may_drop_data:
                raise MachineFailed(
                    f"{problem}. To drop the data, declare Retired({', '.join(map(repr, lost))}) in the class. To "
                    f"rename it, start the earlier class, dump the object, and load it again {MANUAL}"
                )
            log.warning("%s. The data is dropped", problem)
