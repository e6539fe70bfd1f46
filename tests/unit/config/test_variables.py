"""A slip in a file of variables causes a warning or an error, and is never corrected."""

import pytest

from paxos_rsm.config import load_config
from paxos_rsm.errors import ConfigError


def loaded(tmp_path, lines):
    """Returns the settings and the warnings from an environment file with these lines after the first."""
    file, warnings = tmp_path / "n1.env", []
    file.write_text(f"PAXOS_RSM_NAME=n1\n{lines}\n")
    return load_config({}, {}, file, warn=warnings.append), warnings


@pytest.mark.parametrize(
    ("line", "data_dir", "word"),
    [
        ('PAXOS_RSM_DATA_DIR="data"  # on the SSD', '"data"  # on the SSD', "comment"),
        ("ETCD_DATA_DIR=data #SSD", "data #SSD", "comment"),
        ("PAXOS_RSM_DATA_DIR=${HOME}/data", "${HOME}/data", "not expanded"),
        ('PAXOS_RSM_DATA_DIR="data', '"data', "quote"),
        ("PAXOS_RSM_DATA_DIR=data;", "data;", "semicolon"),
        ("PAXOS_RSM_DATA_DIR=a PAXOS_RSM_INSECURE=1", "a PAXOS_RSM_INSECURE=1", "assignment"),
        ("PAXOS_RSM_DATADIR=data", "", "mean PAXOS_RSM_DATA_DIR"),
        ("ETCD_DATADIR=data", "", "mean ETCD_DATA_DIR"),
        ("PAXOS_DATA_DIR=data", "", "mean PAXOS_RSM_DATA_DIR"),
        ("PAXOSRSM_DATA_DIR=data", "", "mean PAXOS_RSM_DATA_DIR"),
        ("PAXOS_RSM_FOLDER=data", "", "PAXOS_RSM_FOLDER"),
    ],
)
def test_a_likely_typo_gets_a_warning_and_the_value_is_not_corrected(tmp_path, line, data_dir, word):
    config, [warning] = loaded(tmp_path, line)
    assert config.data_dir == data_dir
    assert word in warning


@pytest.mark.parametrize(
    ("line", "word"),
    [
        ("paxos_rsm_data_dir=data", "paxos_rsm_data_dir"),
        ("etcd_data_dir=data", "etcd_data_dir"),
        ("PAXOS_RSM_DATA-DIR=data", "line 2"),
        ("PAXOS_RSM_DATA_DIR: data", "line 2"),
        ("set PAXOS_RSM_DATA_DIR=data", "line 2"),
        ('Environment="PAXOS_RSM_DATA_DIR=data"', "Environment"),
        ("# C:\\\nPAXOS_RSM_DATA_DIR=data", "line 2 .* backslash"),
    ],
)
def test_a_setting_in_another_syntax_is_refused(tmp_path, line, word):
    with pytest.raises(ConfigError, match=word):
        loaded(tmp_path, line)


def test_usual_lines_cause_no_warning(tmp_path):
    lines = """
        [member]
        # PAXOS_RSM_DATADIR=old
        ; PAXOS_RSM_DATADIR=older
        export PAXOS_RSM_DATA_DIR='/srv/etcd_data/#1'
        PAXOS_RSM_LISTEN_CLIENT_URLS="http://127.0.0.1:1","http://127.0.0.1:2"
        PAXOS_RSM_INITIAL_CLUSTER=n1=http://n1:2380,\\
            etcd-name=http://etcd-name:2380
        PYTHONPATH=/srv/etcd_name
        PAXOS_HOME=/opt/paxos
        ETCDCTL_API=3
        https_proxy=http://proxy:3128
        # PAXOS_RSM_CORS=a,\\
        #    b
        ETCD_VERSION=3.5
    """
    assert loaded(tmp_path, lines)[1] == []


def test_a_comment_that_systemd_has_put_into_the_environment_is_named():
    warnings = []
    load_config({}, {"PAXOS_RSM_DATA_DIR": "data# on the SSD"}, warn=warnings.append)
    assert "comment" in warnings[0]
