# SPDX-License-Identifier: Apache-2.0
"""Sets up logging and process metrics. Each component defines its own events and metrics."""
