# SPDX-License-Identifier: Apache-2.0
"""The array types of the planner and the forecasts.

NumPy takes 11 MiB, and a small fleet without demand reports never needs it. Import it lazily, and do not use
it while a module loads.
"""

lazy import numpy as np
lazy from numpy.typing import NDArray

type BoolArray = NDArray[np.bool_]
type FloatArray = NDArray[np.float64]
type IntArray = NDArray[np.int64]


def load_numpy() -> object:
    """Import NumPy now. A manager does so at its start, so that no plan waits for the import."""
    return np
