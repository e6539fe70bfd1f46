"""Data of killed three-server clusters of release 0.3.0, whose logs contain the effects of commands.

``classes.py``        the classes that ran. The data depends on their names and types, so do not change them
``record.py``         the script that wrote the data
``healthy.tar.xz``    objects with many types of values, partly in a snapshot and partly in the log
``poisoned.tar.xz``   a log with an effect that does not fit its queue, and stops every server of the release

``tests/integration/old_engines/test_older_effects.py`` opens the data.
"""
