"""The examples of docs/keys/recipes.md with real Flask, gunicorn, Celery workers (prefork) and Celery beat."""

from pathlib import Path

import pytest

from tests.integration.manual import coordination_page as page
from tests.interop.programs import web_python

CELERY_SETTINGS = """
import myapp
from celery import signals

broker_transport_options = {"data_folder_in": "broker", "data_folder_out": "broker", "polling_interval": 0.1}
worker_pool = "prefork"
worker_concurrency = 2
worker_enable_remote_control = False
signals.task_failure.connect(myapp.failed)
"""


@pytest.mark.parametrize(
    "promise",
    [
        page.every_web_worker_sees_a_changed_flag,
        page.the_task_never_overlaps,
    ],
)
def test_the_page_with_real_frameworks(promise, tmp_path):
    """Each ``promise`` is a scenario of tests/integration/manual/coordination_page.py, with its assertions."""
    programs = Path(web_python()).parent
    (tmp_path / "broker").mkdir()
    with page.new_site(tmp_path) as site:
        site.write("celeryconfig.py", CELERY_SETTINGS)
        site.environment |= {
            "PATH": f"{programs}:{site.environment['PATH']}",
            "CELERY_BROKER_URL": "filesystem://",
            "CELERY_CONFIG_MODULE": "celeryconfig",
        }
        promise(site)
