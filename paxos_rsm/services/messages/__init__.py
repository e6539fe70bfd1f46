"""The methods of a service, and the encodings of its calls."""
