# SPDX-License-Identifier: Apache-2.0
"""The commands that set up and run gtm's processes and the lab.

Installation on Kubernetes is in `gtm.cli.commands.fleet`.
"""
