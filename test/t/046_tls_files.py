#!/usr/bin/env python3
"""A key that others can read, or a certificate that lacks a usage, is refused with the cause when a
server founds or joins a cluster. An existing member only warns, so it survives an upgrade."""
import os
import subprocess

from harness import Cluster, Error, equal, main, poll, setup, test
import certificates
from cli import nodedb
from scenario import metric

KEY = os.path.join(certificates.FOLDER, "node.key")
CERTIFICATE = os.path.join(certificates.FOLDER, "node.crt")

setup(nodes=1, conf=certificates.make(100))


def restrict_usage(usage: str, *options: str) -> None:
    """Issue the certificate again for the same key."""
    subprocess.run(["openssl", "x509", "-req", "-in", "new.csr", "-CA", "ca.crt",
                    "-CAkey", "ca.key", "-extfile", "/dev/stdin", "-out", CERTIFICATE, *options],
                   cwd=certificates.FOLDER, input="extendedKeyUsage = " + usage, text=True,
                   check=True, capture_output=True)


def expect_refusal(c: Cluster, node: int, cause: str) -> None:
    for command in (lambda: c.join(node), lambda: c.execute(node, "SELECT nodedb.init_cluster()")):
        try:
            command()
        except Error as error:
            equal(cause in str(error), True, str(error))
        else:
            raise AssertionError("no error, wanted: " + cause)


@test
def a_new_member_is_refused_with_the_cause(c: Cluster) -> None:
    node = c.new_server()
    os.chmod(KEY, 0o644)
    expect_refusal(c, node, "has group or world access")
    os.chmod(KEY, 0o600)
    restrict_usage("serverAuth")
    expect_refusal(c, node, "is not valid for a TLS client")
    restrict_usage("clientAuth")
    expect_refusal(c, node, "is not valid for a TLS server")
    restrict_usage("serverAuth, clientAuth")
    c.join(node)
    c.wait_ready()


@test
def a_rejected_renewal_hides_no_expiry(c: Cluster) -> None:
    def status() -> str:
        return c.value(1, "SELECT nodedb.status()")
    restrict_usage("serverAuth, clientAuth", "-days", "10")
    poll("the expiry", lambda: "certificate ends in 9 days" in status())
    end = metric(c, 1, "nodedb_certificate_end_seconds")
    restrict_usage("serverAuth, clientAuth", "-days", "100", "-sha1")
    nodedb(c.servers[1], "check", status=1, says="too weak")
    poll("the rejection", lambda: "cannot load its changed certificate files" in status())
    equal("certificate ends in 9 days" in status(), True, status())
    equal(metric(c, 1, "nodedb_certificate_end_seconds"), end)
    restrict_usage("serverAuth, clientAuth", "-days", "100")


@test
def an_existing_member_warns_and_continues(c: Cluster) -> None:
    os.chmod(KEY, 0o644)
    before = len(c.log(1))
    c.restart(1)
    c.wait_ready()
    c.execute(1, "CREATE TABLE still_works (id int PRIMARY KEY)")
    warnings = [line for line in c.log(1)[before:].splitlines() if "WARNING" in line]
    equal(any("has group or world access" in line for line in warnings), True, str(warnings))
    equal("have access to its certificate's private key" in c.value(1, "SELECT nodedb.status()"),
          True)


main()
