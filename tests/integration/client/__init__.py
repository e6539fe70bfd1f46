"""The client inside real programs and frameworks, the pytest fixtures, and the HTTP gateway."""
