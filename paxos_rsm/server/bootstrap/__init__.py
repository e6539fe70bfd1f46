"""What a server decides before it starts: which member it is, and which state machine it runs.

Read ``preparation`` first. ``founding``, ``joining``, ``substitute`` and ``forcing`` handle first, new, replaced and
last members. ``machine_loading`` imports the user's classes, and ``machine_code`` notices when they have changed.
``code_rules`` decides whether changed code may start.
"""
