"""Chooses the store of `leasehold.django` under a test runner."""

import functools
import logging
import os
import re
import sys
from collections.abc import Mapping
from typing import Any

from django.conf import UserSettingsHolder, settings
from django.db.backends.base.creation import TEST_DATABASE_PREFIX


def substitute_url(options: Mapping[str, Any], database: Any) -> Any:
    """The URL to use instead of the configured store, or None if that is the right one."""
    if not is_testing() or (not database and options["URL"] != _configured_url()):
        return None
    is_safe = database and _is_test_database(database)
    url = options.get("TEST_URL") or (None if is_safe else "memory:")
    if url and not _is_pytest() and "django.test.runner" not in sys.modules:
        _warn_once()
    elif not database and not options.get("TEST_URL") and options["URL"] != url:
        _name_test_url_once()
    return url


@functools.cache
def _name_test_url_once() -> None:
    logging.getLogger("leasehold").warning(
        'under a test runner, locks are in memory and not at LEASEHOLD["URL"]: set '
        'LEASEHOLD["TEST_URL"] to a server that other processes share, or to "memory:"'
    )


@functools.cache
def _warn_once() -> None:
    """A shell or script that sets up the test client still writes to the real database."""
    logging.getLogger("leasehold").warning(
        "setup_test_environment() was called, so locks use a test store and exclude no production "
        "process: if this is not a test, call teardown_test_environment() first"
    )


def is_testing() -> bool:
    # Every Django runner calls setup_test_environment, which sets this until the teardown.
    state = getattr(sys.modules.get("django.test.utils"), "_TestState", None)
    return hasattr(state, "saved_data") or _is_pytest()


def _is_pytest() -> bool:
    # A server that a test starts inherits pytest's variables, and may import pytest. Only a run
    # loads this plugin, which cannot be disabled.
    return "_pytest.helpconfig" in sys.modules and (
        "PYTEST_VERSION" in os.environ or "PYTEST_CURRENT_TEST" in os.environ
    )


def _configured_url() -> object:
    """The URL beneath every `override_settings`. Any other one was chosen by a test."""
    layer = settings._wrapped
    while isinstance(layer, UserSettingsHolder) and hasattr(
        layer.default_settings, "SETTINGS_MODULE"
    ):
        layer = layer.default_settings
    return getattr(layer, "LEASEHOLD", {}).get("URL")


def _is_test_database(database: Any) -> bool:
    """A runner creates one only if a selected test needs it, and records just its name."""
    name = str(database.settings_dict["NAME"])
    if chosen := database.settings_dict["TEST"].get("NAME"):
        stem, extension = map(re.escape, os.path.splitext(chosen))
        return bool(re.fullmatch(rf"{stem}(_\d+)?{extension}", name))  # --parallel adds a number
    return database.vendor != "sqlite" and name.startswith(TEST_DATABASE_PREFIX)
