"""Turn on the HTTP endpoints of a test cluster's nodes, and send requests to them."""
import collections
import http.client

from cluster import free_ports, poll

DEFAULT_PORT = 6580     # used in network namespaces, where a node listens on all its addresses
Answer = collections.namedtuple("Answer", "status body headers")


def address(c, i):
    return c.servers[i].host, c.servers[i].http_port


def configure(c, i):
    """Choose a port for the server, and set nodedb.http_listen for its next start."""
    taken = {getattr(server, name, None) for server in c.servers.values()
             for name in ("port", "listen", "http_port")}
    c.servers[i].http_port = DEFAULT_PORT if c.network else free_ports(1, taken)[0]
    host, port = address(c, i)
    c.servers[i].configure("nodedb.http_listen = '%s'" % ("*" if c.network else f"{host}:{port}"))


def enable(c):
    """Restart the nodes that have no endpoints yet, and wait until all nodes are ready."""
    for i in c:
        if not hasattr(c.servers[i], "http_port"):
            configure(c, i)
            c.restart(i)
    for i in c:
        await_code(c, i, "ready")


def ask(c, i, path, method="GET"):
    """Return the answer. Its status is None if the node did not answer."""
    connection = http.client.HTTPConnection(*address(c, i), timeout=60)
    try:
        connection.request(method, path)
        response = connection.getresponse()
        return Answer(response.status, response.read().decode(), response.headers)
    except (ConnectionError, http.client.IncompleteRead):
        return Answer(None, "", {})
    finally:
        connection.close()


def await_code(c, i, code, path="/ready"):
    """Wait until the first line of the body is `code`, and return that answer."""
    def matching():
        answer = ask(c, i, path)
        return answer.body.split("\n")[0] == code and answer
    return poll("%s of node %d says %s" % (path, i, code), matching)


def metrics(c, i):
    """Return the samples of /metrics as a dictionary from 'name{labels}' to the value."""
    body = poll("metrics of node %d" % i,
                lambda: (answer := ask(c, i, "/metrics")).status == 200 and answer.body)
    samples = [line.rsplit(" ", 1) for line in body.splitlines() if not line.startswith("#")]
    assert len(dict(samples)) == len(samples), "a series occurs twice"
    return {series: float(value) for series, value in samples}
