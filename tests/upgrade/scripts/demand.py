# SPDX-License-Identifier: Apache-2.0
"""Prints the rates in a `demand.db` as JSON, as whichever release runs this script reads them.

The arguments are the file and the current Unix time.
"""

import json
import math
import sys
from pathlib import Path

from gtm.control.demand.history_file import HistoryFile
from gtm.forecast.steps import step_at

if __name__ == "__main__":
    file, now = HistoryFile(Path(sys.argv[1])), step_at(float(sys.argv[2]))
    rates = {
        f"{service} {source or 'total'}": {
            step: rate
            for step, rate in enumerate(series.values.tolist(), series.first_step)
            if not math.isnan(rate)
        }
        for service in {service for service, _ in file.series()}
        for source, series in file.read(service, now, {}).items()
    }
    json.dump({"rates": rates, "seeds": file.seed_revisions()}, sys.stdout)
