"""Commands across spawned servers, with killed and paused leaders, restarts and changes of members."""
