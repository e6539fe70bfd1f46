"""Follows the guide on methods outside the log. tests/integration/services/test_workers_and_uploads.py adds kills."""

from contextlib import closing

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader

pytestmark = pytest.mark.manual


@pytest.mark.timeout(300)
def test_a_payment_an_upload_and_a_worker(tmp_path):
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(6)[0])) as reader:
        reader.read("docs/build/not-replicated.md")
