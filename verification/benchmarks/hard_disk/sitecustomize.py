"""Lets an experiment import this benchmark's modules by their short names, such as `import servers`.

Python loads this file only if its directory is in PYTHONPATH. The benchmark itself does not use it.
"""

import importlib
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

sys.modules["system"] = importlib.import_module("verification.harness.system")
for name in ("bench", "client", "disk", "drive", "servers"):
    sys.modules[name] = importlib.import_module(f"verification.benchmarks.hard_disk.{name}")
