"""Data of a killed server of release 0.2.0. Its log only replays correctly under that release's rules for commands.

``classes.py``     the classes that ran. The log has hashes of their code, so do not change them
``record.py``      the script that wrote the data
``data.tar.xz``    two data directories, each with ``expected.json``: what the release answered before it was killed

``tests/campaigns/mutants/catalogue/old_logs.py`` disables each rule, and
``tests/integration/old_engines/test_older_objects.py`` must fail.
"""
