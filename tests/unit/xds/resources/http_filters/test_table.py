# SPDX-License-Identifier: Apache-2.0
"""Every HTTP feature has exactly one row in the table."""

import importlib
import pkgutil

from gtm.xds import resources
from gtm.xds.resources.http_filters.table import HTTP_FEATURES


def test_every_feature_has_one_row():
    names = [module.name for module in pkgutil.walk_packages(resources.__path__, f"{resources.__name__}.")]
    features = {name: vars(importlib.import_module(name)).get("FEATURE") for name in names}
    row_counts = {name: HTTP_FEATURES.count(feature) for name, feature in features.items() if feature}
    assert row_counts == dict.fromkeys(row_counts, 1)
    assert len(row_counts) == len(HTTP_FEATURES)
