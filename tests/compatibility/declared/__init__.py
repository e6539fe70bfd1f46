"""The service in each release's ``service-declared.tar.xz`` and ``service-paused.tar.xz``.

``exhibits.py``                       values that use every tag of the dump's format
``museum.py``                         the proto, and the calls of a client
``version_1.py``, ``version_2.py``    the service before and after a migration
``deployed.py``                       version 2 with the step that an upgrade from 0.13.0 needs
``description.py``                    lists a whole state, without the code that dumps it
``record.py``                         writes both archives

Apart from the recorder, no file here may ever change. Pin a later addition to the format in a new service.
"""
