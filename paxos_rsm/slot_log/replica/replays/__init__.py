"""Checks that a replay of a user's code repeats the results that callers have got. Read ``replay_check`` first."""
