"""Starts a user's command as a job, and ends all of the job's processes.

``util/os/job.py`` does so on POSIX systems, and ``windows_job`` on Windows. ``guardian`` is the process that ends the
job even if ``paxos-rsm`` itself is killed.
"""
