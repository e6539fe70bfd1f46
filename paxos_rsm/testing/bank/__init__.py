"""A bank that uses the features of replicated objects together, because most of their bugs need two at once.

``accounts.py`` has the objects, and ``orders.py`` draws their calls from a subset of ``features.py``. The simulator
checks each answer in the order of the log (``checks/bank_workload.py``). With real servers, ``customers.py`` makes the
calls and ``audit.py`` checks them at the end. All modules except ``features.py`` need the extra ``objects``.
"""
