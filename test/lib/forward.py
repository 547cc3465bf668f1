"""forward: a TCP port forward on the loopback interface, like a container's published port."""
import contextlib
import socket
import threading


class Forward:
    """Relay connections from `port` (0: any free port) to `target` until close()."""

    def __init__(self, port: int, target: int, host: str = "127.0.0.1"):
        self.target = target
        self.open = []  # the sockets of all connections so far
        self.listener = socket.create_server((host, port))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        while True:
            try:
                caller = self.listener.accept()[0]
            except OSError:
                return
            try:
                callee = socket.create_connection(("127.0.0.1", self.target))
            except OSError:
                caller.close()
                continue
            self.open += [caller, callee]
            for ends in ((caller, callee), (callee, caller)):
                ends[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=self._copy, args=ends, daemon=True).start()

    @staticmethod
    def _copy(source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        for end in [self.listener] + self.open:
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
            end.close()
