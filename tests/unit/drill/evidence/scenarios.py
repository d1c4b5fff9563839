# SPDX-License-Identifier: Apache-2.0
"""Builds scenarios with several faults."""

from tests.support.drill_samples import scenario


def with_fault(spec, fault):
    """Return the scenario with a further fault."""
    return spec.model_copy(update={"method": (*spec.method, *scenario("", fault=fault).method)})
