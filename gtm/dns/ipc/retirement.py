# SPDX-License-Identifier: Apache-2.0
"""How a supervisor ends the workers of another supervisor, which may run another release."""

import signal

RETIRE_SIGNAL = signal.SIGUSR1
"""Makes a worker stop listening, and exit once its connections have ended. Other releases rely on it."""
RETIRE_GRACE_S = 5.0
"""How long a retired worker serves its open connections."""
