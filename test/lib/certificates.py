"""certificates: create a certificate authority and one certificate that all test nodes share."""
import atexit
import os
import shutil
import subprocess
import tempfile

FOLDER = tempfile.mkdtemp(prefix="nodedb-keys-")
atexit.register(shutil.rmtree, FOLDER, True)


def _openssl(*words):
    subprocess.run(["openssl", *words], cwd=FOLDER, check=True, capture_output=True)


def renew(days, host=None):
    """A new key and certificate in the files that the nodes know. With an IP address as `host`,
    the certificate names only that address, as an alternative name."""
    names = ["/O=Example", "-addext", "subjectAltName=IP:" + host] if host else ["/CN=nodedb"]
    _openssl("req", "-newkey", "rsa:2048", "-nodes", "-keyout", "new.key", "-out", "new.csr",
             "-subj", *names)
    _openssl("x509", "-req", "-in", "new.csr", "-CA", "ca.crt", "-CAkey", "ca.key",
             "-CAcreateserial", "-days", str(days), "-copy_extensions", "copy", "-out", "new.crt")
    for end, mode in (("key", 0o600), ("crt", 0o644)):
        os.chmod(os.path.join(FOLDER, "new." + end), mode)
        if os.geteuid() == 0:
            shutil.chown(os.path.join(FOLDER, "new." + end), "postgres")
        os.replace(os.path.join(FOLDER, "new." + end), os.path.join(FOLDER, "node." + end))


def make(days):
    """The authority and the first certificate; returns the lines for postgresql.conf."""
    os.chmod(FOLDER, 0o755)
    _openssl("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "3000", "-keyout", "ca.key",
             "-out", "ca.crt", "-subj", "/CN=ca")
    os.chmod(os.path.join(FOLDER, "ca.crt"), 0o644)
    renew(days)
    return ["nodedb.tls_%s_file = '%s/%s'" % (setting, FOLDER, name) for setting, name in
            (("ca", "ca.crt"), ("cert", "node.crt"), ("key", "node.key"))]
