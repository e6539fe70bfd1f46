"""The examples of docs/keys/recipes.md, with real servers and gunicorn.

Flask and Celery are replaced by the little that the page uses of them. tests/interop runs the real ones.
test_celery_beat.py and test_fastapi.py run the sections on Celery beat and FastAPI.
"""

import pytest

from tests.integration.manual import coordination_page as page

pytestmark = pytest.mark.manual

FLASK = """
class Flask:
    def __init__(self, name):
        pass

    def get(self, path):
        return lambda function: setattr(self, "view", function)

    def __call__(self, request, start):
        start("200 OK", [])
        return [self.view().encode()]
"""
CELERY = """
from types import SimpleNamespace

class Celery:
    def __init__(self, name):
        self.conf = SimpleNamespace()

    def task(self, throws):
        return lambda function: function
"""
CELERY_COMMAND = """#!/usr/bin/env python
import os, sys, time
import myapp, tasks

if "beat" in sys.argv:  # the workers below need no messages
    sys.exit()
if os.fork():
    os.wait()
    sys.exit()
while True:
    try:
        tasks.sync()
    except Exception as error:
        myapp.failed(error)
    time.sleep(0.3)
"""


@pytest.mark.parametrize(
    "promise",
    [
        page.every_web_worker_sees_a_changed_flag,
        page.the_web_application_starts_during_an_outage,
        page.the_task_never_overlaps,
        page.each_interval_has_one_report,
        page.one_machine_runs_the_crontab_line,
        page.the_queue_loses_no_job,
        page.customers_are_spread_evenly,
    ],
)
def test_each_example_does_what_the_page_promises(promise, tmp_path):
    """Each ``promise`` is a scenario of coordination_page.py, with its assertions."""
    with page.new_site(tmp_path) as site:
        site.write("flask.py", FLASK)
        site.write("celery.py", CELERY)
        site.write("bin/celery", CELERY_COMMAND)
        site.environment["PATH"] = f"{tmp_path / 'bin'}:{site.environment['PATH']}"
        promise(site)
