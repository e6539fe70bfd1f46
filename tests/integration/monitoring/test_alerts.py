"""The alerts for Prometheus fire when they should."""

import shutil
import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.manual

FOLDER = Path(__file__).parents[3] / "deploy" / "prometheus"


@pytest.mark.parametrize("name", ["alerts_test.yml", "alerts_days_test.yml"])
def test_each_alert_fires_and_a_healthy_cluster_is_quiet(name):
    promtool = shutil.which("promtool")
    if promtool is None:
        pytest.skip("promtool is missing, so the alerts are NOT tested: apt-get install -y prometheus")
    ended = subprocess.run(
        [promtool, "test", "rules", str(FOLDER / name)], capture_output=True, text=True, check=False
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
