"""HTTP/1.1 and websockets, for monitoring, the web page and the JSON gateway. Read ``http_connection`` first."""
