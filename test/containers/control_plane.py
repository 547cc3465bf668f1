"""A Kubernetes control plane on the loopback address, without a scheduler or a kubelet."""
import contextlib
import json
import os
import secrets
import subprocess
import tempfile

from cluster import free_ports, poll, run
from runtime import WORK

TOOLS = WORK + "/tools"
PACKAGES = ("kubernetes-server", "kubernetes-client", "kubernetes-helm", "etcd", "docker-compose")
START_SECONDS = 240


def install_tools():
    if not os.path.exists(TOOLS + "/bin/kube-apiserver"):
        run("micromamba", "create", "-y", "-p", TOOLS, "-c", "conda-forge", *PACKAGES)


def _write(path, text):
    with open(path, "w", encoding="ascii") as file:
        file.write(text)
    return path


def _kubeconfig(directory, port, token):
    return _write(directory + "/kubeconfig", json.dumps({
        "apiVersion": "v1", "kind": "Config", "current-context": "test",
        "clusters": [{"name": "test", "cluster": {
            "server": "https://127.0.0.1:%d" % port,
            "certificate-authority": directory + "/apiserver.crt"}}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}))


@contextlib.contextmanager
def _daemon(directory, environment, program, *arguments):
    path = os.path.join(directory, program + ".log")
    with open(path, "wb") as log:
        process = subprocess.Popen([os.path.join(TOOLS, "bin", program), *arguments],
                                   env=environment, stdin=subprocess.DEVNULL, stdout=log,
                                   stderr=log)
    try:
        yield
    except Exception:
        print(run("tail", "-v", "-n", "5", path))
        raise
    finally:
        process.kill()
        process.wait()


@contextlib.contextmanager
def running():
    """Yield the environment in which kubectl and helm use this control plane."""
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="nodedb-kubernetes-"))
        client, peer, port = free_ports(3)
        store, token, key = "http://127.0.0.1:%d" % client, secrets.token_hex(), directory + "/key"
        environment = {"PATH": TOOLS + "/bin:/usr/bin:/bin", "HOME": directory,
                       "KUBECONFIG": _kubeconfig(directory, port, token)}
        run("openssl", "genrsa", "-out", key, "2048")
        stack.enter_context(_daemon(
            directory, environment, "etcd", "--data-dir", directory + "/etcd",
            "--listen-client-urls", store, "--advertise-client-urls", store,
            "--listen-peer-urls", "http://127.0.0.1:%d" % peer))
        stack.enter_context(_daemon(
            directory, environment, "kube-apiserver", "--etcd-servers", store,
            "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--secure-port=%d" % port,
            "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/24",
            "--cert-dir", directory, "--service-account-issuer=test",
            "--service-account-key-file", key, "--service-account-signing-key-file", key,
            "--token-auth-file", _write(directory + "/tokens", token + ",test,1,system:masters\n")))
        poll("the API server", lambda: subprocess.run(
            ["kubectl", "get", "--raw", "/readyz"], env=environment,
            capture_output=True).returncode == 0, START_SECONDS, 2)
        stack.enter_context(_daemon(
            directory, environment, "kube-controller-manager", "--secure-port=0",
            "--kubeconfig", environment["KUBECONFIG"], "--leader-elect=false",
            "--controllers=statefulset,serviceaccount"))
        yield environment
