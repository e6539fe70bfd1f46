"""Runs searches by the names of their scopes, and prints their size or a counterexample::

python -m tests.campaigns.exhaustive                                  # all scopes, as in `make nightly`
python -m tests.campaigns.exhaustive votes --bug lowest-ballot-chosen  # with a planted bug of tests/campaigns/mutants
"""

import argparse
import sys
import time

from tests.campaigns.exhaustive.scopes import SCOPES
from tests.campaigns.mutants.catalogue import MUTANTS
from tests.campaigns.mutants.mutant import plant


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("scopes", nargs="*", default=SCOPES, help=", ".join(SCOPES))
    parser.add_argument("--bug")
    asked = parser.parse_args()
    if asked.bug:
        plant({mutant.name: mutant for mutant in MUTANTS}[asked.bug])
    from tests.campaigns.exhaustive.search import Counterexample, Search

    for name in asked.scopes:
        began, search = time.process_time(), Search(SCOPES[name])
        try:
            search.run()
        except Counterexample as found:
            sys.exit(f"{name}: counterexample after {search.states:,} states: {found}")
        sys.stdout.write(
            f"{name}: all {search.states:,} states are safe ({time.process_time() - began:.0f} s CPU)\n"
        )


if __name__ == "__main__":
    main()
