"""What a server reports about itself: metrics, health, the web page, slow requests, traces and the audit log.

Read ``overview`` first: it collects the reports of all members, and ``problems`` judges them. ``monitoring`` has the
HTTP endpoints, and ``ui`` the files of the web page.
"""
