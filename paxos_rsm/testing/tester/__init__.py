"""``ServiceTester``, which runs a service in the process of a test.

A stub calls ``channel``. Commands and queries go on to ``instances``, which ``comparison`` checks after each call.
``mistakes`` finds what no comparison shows. A method with ``@not_replicated`` runs through ``link``. ``advance``
moves the time, and runs the calls that ``agenda`` finds due. ``service_tester`` has the public class.
"""
