# SPDX-License-Identifier: Apache-2.0
"""NumPy, imported on first use, and the array types of the planner and the forecasts.

NumPy takes 11 MiB, and a small fleet without demand reports never needs it. Import `np` from here, and do not
use it while a module loads.
"""

from typing import TYPE_CHECKING, Any

__all__ = ["BoolArray", "FloatArray", "IntArray", "ObjectArray", "load_numpy", "np"]


def load_numpy() -> object:
    """Import NumPy now. A manager does so at its start, so that no plan waits for the import."""
    import numpy as np

    return np


class _LazyNumpy:
    def __getattr__(self, name: str) -> object:
        value = getattr(load_numpy(), name)
        setattr(self, name, value)
        return value


if TYPE_CHECKING:
    import numpy as np
    from numpy.typing import NDArray

    BoolArray = NDArray[np.bool_]
    FloatArray = NDArray[np.float64]
    IntArray = NDArray[np.int64]
    ObjectArray = NDArray[Any]
else:
    np = _LazyNumpy()
    BoolArray = FloatArray = IntArray = ObjectArray = object
