"""What a state machine is to the log that feeds it. A machine knows no clock, disk or protobuf.

Read ``base`` first: it has the interface that users implement. ``sessions`` wraps every machine and executes each
command exactly once.
"""
