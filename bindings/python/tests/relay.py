"""Counts the round trips of one connection to a TCP server."""

import select
import socket
import threading
from contextlib import suppress
from urllib.parse import urlsplit


class Relay:
    def __init__(self, url):
        server = urlsplit(url)
        listener = socket.create_server(("127.0.0.1", 0))
        port = listener.getsockname()[1]
        self.url = url.replace(f"{server.hostname}:{server.port}", f"127.0.0.1:{port}")
        self.round_trips = 0
        threading.Thread(target=self.serve, args=(listener, server), daemon=True).start()

    def serve(self, listener, url):
        with (
            listener,
            listener.accept()[0] as client,
            socket.create_connection((url.hostname, url.port)) as server,
            suppress(ConnectionError),
        ):
            previous = None
            while data := (sender := select.select([client, server], [], [])[0][0]).recv(65536):
                self.round_trips += sender is server and previous is client
                previous = sender
                (server if sender is client else client).sendall(data)
