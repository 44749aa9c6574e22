"""Builds from this folder as from the workspace's root, which has the sources and the licences."""

import os
from pathlib import Path

from hatchling.build import *  # noqa: F403

os.chdir(Path(__file__).resolve().parents[2])
