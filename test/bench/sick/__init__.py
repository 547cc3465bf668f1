"""The parts of sick_nodes.py: the cluster (site.py), its clients (load.py) and the faults."""
import os
import sys

HERE = os.path.dirname(os.path.realpath(__file__))
sys.path[:0] = [os.path.join(HERE, "..", "..", name) for name in ("lib", "clients")]
