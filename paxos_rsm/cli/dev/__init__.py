"""``paxos-rsm dev``: one real member, whose state is rebuilt from a journal of calls after each save.

Python cannot reliably load new code into a running process, so there are two processes. The *reloader* lives as long
as the command, and never imports the user's code. A *worker* runs one version of that code, until the next save.

::

    reloader.py             replaces the worker after each save
      sources.py              lists the watched files
      stub_command.py         generates the stubs with the command of --generate
      stubs.py                generates the stubs without that option
      port.py                 keeps the clients' port open between two workers
      worker_process.py       starts a worker, and kills it with its descendants.py

    worker.py               loads the user's machine, and runs a server for it
      machine.py              stands between that server and the user's machine
        replay.py               runs the journal (journal.py) again, at the start
          task_replay.py          fits the journaled outcomes of tasks to the edited code
        runner.py               executes one entry of the journal
        reporter.py             prints each new call (calls.py), in the words of printer.py
        background.py           prints scheduled commands and the attempts of tasks
        checks.py               warns of mistakes, in the time that check_budget.py allows
        paused_queries.py       answers the copies of a query that has stopped at a breakpoint
        stalls.py               reports a call that hangs
      state_prompt.py         shows the state when the user presses Enter
      log_output.py           chooses the log records that the user sees
      debugger.py             keeps pdb's `q` from ending the worker
      fatal_errors.py         explains why the worker ends, with stub_advice.py for a missing stub

The worker prints through ``terminal.py``. ``muting.py`` silences the user's code during replays and checks.
``folder.py`` names the files that both processes keep.
"""
